// The app's state of end-to-end encryption. Its code is loaded only once a chat or the user needs it.

import { signal } from "@preact/signals";
import { toHex, type EncryptionNotice, type EncryptionState, type Session } from "skein-client";
import { baseUrl } from "../base.ts";
import { needsConsent } from "../errors.ts";

/** The reason why the last attempt to load that code has failed. */
export const loadFailure = signal<string>();

export async function loadKeys(): Promise<unknown> {
  try {
    const module = await (await import("../lazy/keys.ts")).loadKeys(`${baseUrl}/keys.wasm`)();
    loadFailure.value = undefined;
    return module;
  } catch (error) {
    loadFailure.value = error instanceof Error ? error.message : String(error);
    throw error;
  }
}

export class Keys {
  readonly state = signal<EncryptionState>();

  constructor(private readonly session: Session) {
    session.on("encryption", (state) => (this.state.value = state));
  }

  /** Whether this device can read and write encrypted messages. */
  get isEnrolled(): boolean {
    return this.state.value?.status === "ready" || this.state.value?.status === "recovering";
  }

  isEncrypted(conversation: Uint8Array): boolean {
    return this.session.encryption.encryptedFrom(conversation) !== undefined;
  }

  /** Lists the notices of a chat. One about a user is also shown in the 1:1 with that `peer`. */
  listNotices(conversation: Uint8Array, peer: bigint): EncryptionNotice[] {
    const isAboutPeer = ({ kind, user }: EncryptionNotice) => user === peer && kind !== "unannounced_reader";
    const isHere = (notice: EncryptionNotice) => toHex(notice.conversation) === toHex(conversation);
    return (this.state.value?.notices ?? []).filter((notice) => isHere(notice) || isAboutPeer(notice));
  }

  /** Accepts a user's present keys, and sends the messages that have waited for that. */
  async consent(user: bigint, digits: string, isVerified: boolean): Promise<void> {
    await this.session.encryption.setVerified(user, digits, isVerified);
    for (const { id, error } of this.session.pending()) if (needsConsent(error)) await this.session.retry(id);
  }

  /** Reads the stored state, and asks the server if there is none. */
  async load(): Promise<void> {
    this.state.value ??= await this.session.encryption.state();
    if (this.state.value.status === "unknown") await this.refresh();
  }

  async refresh(): Promise<EncryptionState> {
    return (this.state.value = await this.session.encryption.refresh());
  }
}
