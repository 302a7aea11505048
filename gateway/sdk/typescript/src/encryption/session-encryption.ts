// Connects the parts of encryption to a session, and does their work in the background.
//
//     pushes ──▶ Opener ──▶ the session          Interceptor ──▶ Lanes ──▶ the connection
//                  └──────────▶ Keys (WebAssembly) ◀──┴────────────┘
//
// Invariant: the module is loaded only for a store that has keys, an encrypted conversation, or a call of the app.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { checkBytes, checkConversation, checkType, toUint64 } from "../arguments.js";
import type { Connection } from "../connection.js";
import * as proto from "../generated/client_pb.js";
import type { Push } from "../operations.js";
import type { Commit, Replica } from "../replica/replica.js";
import { encrypted, keyRows } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";
import { Alarm, backoffMs } from "../timing.js";
import type { FileCipher } from "../transfer.js";
import type * as api from "./encryption.js";
import { Interceptor } from "./interceptor.js";
import { type Keyring, Keys } from "./keys.js";
import { Marks } from "./marks.js";
import { Opener } from "./opener.js";

const RETRY_MS_MAX = 600_000;

/** The stored state of encryption that can be read without the module. */
export interface SavedEncryption {
  marks: proto.CursorMove[];
  /** Whether the keyring has ever asked the server about the account. */
  hasKeys: boolean;
}

export async function readSavedEncryption(transaction: Transaction): Promise<SavedEncryption> {
  const [marks, account] = await Promise.all([encrypted.scan(transaction), keyRows.get(transaction, ["account"])]);
  return { marks, hasKeys: account !== undefined };
}

export interface EncryptionListener {
  /** `isOwn` is false if another tab has changed the state. */
  changed(state: api.EncryptionState, isOwn: boolean): void;
  /** Resolves once the session has a connection. */
  awaitConnection(): Promise<unknown>;
}

export class SessionEncryption implements api.Encryption {
  readonly #keys: Keys;
  readonly #marks: Marks;
  readonly #opener: Opener;
  /** Only a delay that has passed lengthens the next, so that a burst of messages does not. */
  readonly #alarm = new Alarm(() => {
    this.#retries++;
    this.#wake();
  });
  #hasKeys: boolean;
  /** Whether the keyring has yet to hear of a new connection, or to look at the server after a rollback. */
  #mustCheckServer = false;
  #mayHaveWork = false;
  #isWorking = false;
  #retries = 0;

  constructor(
    private readonly replica: Replica,
    saved: SavedEncryption,
    loader: api.KeysLoader | undefined,
    private readonly listener: EncryptionListener,
  ) {
    this.#keys = new Keys(replica, loader, () => this.stateChanged(true));
    this.#marks = new Marks(replica, saved.marks);
    this.#opener = new Opener(
      this.#keys,
      this.#marks,
      replica,
      () => this.#wake(),
      () => this.#rolledBack(),
    );
    this.#hasKeys = saved.hasKeys && loader !== undefined;
  }

  get hasIdentity(): boolean {
    return this.#hasKeys;
  }

  get files(): FileCipher {
    return {
      encrypts: async (conversation) =>
        (this.#hasKeys || !!this.#marks.from(conversation)) && this.#isEncryptedOnline(conversation),
      encrypt: (requestId, file) => this.#keys.use((keyring) => keyring.encryptFile(requestId, file)),
      uploaded: (file) =>
        this.#keys.use((keyring) =>
          keyring.uploaded(toBinary(proto.EncryptedFileSchema, create(proto.EncryptedFileSchema, file))),
        ),
      find: (media) => this.#findFile(media),
      decrypt: (secret, sealed) =>
        this.#keys.use((_, module) => module.decryptFile(secret, sealed) as Uint8Array<ArrayBuffer>),
    };
  }

  connected(connection: Connection, history: Uint8Array): void {
    Object.assign(this.#keys, { connection, history });
    const interceptor = new Interceptor(
      connection,
      this.replica.owner.user,
      this.#keys,
      this.#marks,
      this.#opener,
      this,
    );
    connection.intercept = (operation, request) => interceptor.call(operation, request);
    this.#mustCheckServer = true;
    if (this.#hasKeys) this.#wake();
  }

  disconnected(): void {
    this.#keys.connection = undefined;
    this.#opener.disconnected();
    this.#alarm.set();
  }

  pushed(push: Push, deliver: (push: Push) => void): void {
    if (this.#keys.connection) this.#opener.pushed(this.#keys.connection, push, deliver);
  }

  /** A message's key may arrive between the attempt to open it and its commit, such as while it waits behind a gap. */
  committed({ hasWaiting }: Commit): void {
    if (hasWaiting) this.#wake();
  }

  /** Reports the state after this or another tab has changed it. */
  stateChanged(isOwn: boolean): void {
    if (!this.#keys.isSupported) return;
    this.#hasKeys = true;
    if (!isOwn) this.#wake();
    // Only the store can fail here, and that ends the session.
    this.state().then(
      (state) => {
        // Any call can complete an enrolment.
        if (state.status === "recovering") this.#wake();
        this.listener.changed(state, isOwn);
      },
      () => undefined,
    );
  }

  async isEncrypted(conversation: Uint8Array): Promise<boolean> {
    if (this.#hasKeys && !this.#marks.from(conversation)) {
      this.#marks.add(conversation, await this.#keys.use((keyring) => keyring.encryptedFrom(conversation)));
    }
    return this.#marks.from(conversation) !== undefined;
  }

  encryptedFrom(conversation: Uint8Array): bigint | undefined {
    checkBytes(conversation, "a conversation id");
    return this.#marks.from(conversation);
  }

  async state(): Promise<api.EncryptionState> {
    return (await this.#keys.use((keyring) => keyring.state())) as api.EncryptionState;
  }

  async refresh(): Promise<api.EncryptionState> {
    await this.#online((keyring) => keyring.refresh());
    return this.state();
  }

  createRecoveryKey(): Promise<string> {
    return this.#keys.use((_, module) => module.createRecoveryKey());
  }

  async enroll(recoveryKey: string): Promise<void> {
    checkType(recoveryKey, "string", "`recoveryKey`");
    await this.#online((keyring) => keyring.enroll(recoveryKey)).finally(() => this.#wake());
  }

  async replaceIdentity(recoveryKey: string, password: string): Promise<void> {
    checkType(recoveryKey, "string", "`recoveryKey`");
    checkType(password, "string", "`password`");
    await this.#online((keyring) => keyring.enroll(recoveryKey, password)).finally(() => this.#wake());
  }

  async encrypt(conversation: Uint8Array): Promise<void> {
    checkConversation(conversation);
    this.#marks.add(conversation, await this.#online((keyring) => keyring.encrypt(conversation)));
  }

  async readers(conversation: Uint8Array): Promise<bigint[]> {
    checkConversation(conversation);
    if (!(await this.#isEncryptedOnline(conversation))) return [];
    return [...(await this.#online((keyring) => keyring.readers(conversation)))];
  }

  async provenance({ conversation, seqId }: { conversation: Uint8Array; seqId: bigint }): Promise<api.Provenance> {
    checkConversation(conversation);
    const position = toUint64(seqId, "`seqId`");
    if (!this.#hasKeys || !this.#marks.from(conversation)) return "unsigned";
    return (await this.#keys.use((keyring) => keyring.provenance(conversation, position))) as api.Provenance;
  }

  async file(media: bigint): Promise<api.EncryptedFileInfo | undefined> {
    const file = await this.#findFile(toUint64(media, "`media`"));
    return file && { name: file.name, type: file.type, size: Number(file.size) };
  }

  async safetyNumber(user: bigint): Promise<api.SafetyNumber> {
    const id = toUint64(user, "`user`");
    return (await this.#online((keyring) => keyring.safetyNumber(id))) as api.SafetyNumber;
  }

  async setVerified(user: bigint, digits: string, verified: boolean): Promise<void> {
    const id = toUint64(user, "`user`");
    checkType(digits, "string", "`digits`");
    checkType(verified, "boolean", "`verified`");
    await this.#online((keyring) => keyring.setVerified(id, digits, verified));
  }

  async dismiss(notice: api.EncryptionNotice): Promise<void> {
    checkType(notice, "object", "`notice`");
    checkConversation(notice.conversation);
    const user = toUint64(notice.user, "`notice.user`");
    await this.#keys.use((keyring) => keyring.dismiss(notice.kind, user, notice.conversation));
  }

  async devices(): Promise<api.EnrolledDevice[]> {
    return (await this.#online((keyring) => keyring.devices())) as api.EnrolledDevice[];
  }

  async removeDevice(id: Uint8Array): Promise<void> {
    checkBytes(id, "a device id");
    await this.#online((keyring) => keyring.removeDevice(id));
  }

  async #online<T>(call: (keyring: Keyring) => Promise<T>): Promise<T> {
    await this.#keys.use(() => undefined);
    if (!this.#keys.connection) await this.listener.awaitConnection();
    return this.#keys.use(call);
  }

  async #isEncryptedOnline(conversation: Uint8Array): Promise<boolean> {
    if (!this.#keys.connection) await this.listener.awaitConnection();
    return this.isEncrypted(conversation);
  }

  async #findFile(media: bigint): Promise<proto.EncryptedFile | undefined> {
    const file = this.#hasKeys ? await this.#online((keyring) => keyring.file(media)) : undefined;
    return file && fromBinary(proto.EncryptedFileSchema, file);
  }

  async #rolledBack(): Promise<void> {
    if (!this.#hasKeys) return;
    await this.#keys.use((keyring) => keyring.rolledBack());
    this.#mustCheckServer = true;
    this.#wake();
  }

  #wake(): void {
    this.#mayHaveWork = true;
    if (!this.#isWorking && this.#keys.isSupported) void this.#work();
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    while (this.#mayHaveWork && this.#keys.connection) {
      this.#mayHaveWork = false;
      const isDone = await this.#maintain().catch(() => false);
      if (isDone) this.#retries = 0;
      const waits = !isDone && (this.#keys.connection as Connection | undefined) !== undefined;
      this.#alarm.set(waits ? backoffMs(this.#retries + 1, Math.random(), RETRY_MS_MAX) : undefined);
    }
    this.#isWorking = false;
  }

  /** Returns whether nothing is left to try again. */
  async #maintain(): Promise<boolean> {
    if (this.#mustCheckServer) {
      this.#mustCheckServer = false;
      try {
        await this.#keys.use((keyring) => keyring.connected(this.#keys.history));
      } catch (error) {
        this.#mustCheckServer = true;
        throw error;
      }
    }
    const hasMaintained = await this.#keys
      .use((keyring) => keyring.maintain())
      .then(
        () => true,
        () => false,
      );
    const { status } = await this.state();
    return ((status !== "ready" && status !== "recovering") || (await this.#opener.openWaiting())) && hasMaintained;
  }
}
