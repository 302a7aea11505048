// The app's interface to end-to-end encryption. docs/encryption.md is its manual.

/** Loads the WebAssembly module. `loadKeys()` of `skein-client/encryption` returns one. */
export type KeysLoader = () => Promise<unknown>;

/**
 * A device's progress towards reading and writing encrypted messages:
 *
 * - `unknown`: the server has not been asked yet.
 * - `not_set_up`: the account has no identity. Create a recovery key, have the user save it, and enroll with it.
 * - `needs_recovery_key`: the account has an identity, but not this device. Ask for the key, and enroll with it.
 * - `recovering`: the device works, and is still reading the keys of the user's earlier messages.
 * - `ready`: the device has all keys.
 */
export type EncryptionStatus = "unknown" | "not_set_up" | "needs_recovery_key" | "recovering" | "ready";

export interface EncryptionState {
  readonly status: EncryptionStatus;
  /** Whether the operator lets users turn encryption on. */
  readonly allowed: boolean;
  /** The notices for the user, oldest first. Each stays until it is dismissed. */
  readonly notices: readonly EncryptionNotice[];
}

export interface EncryptionNotice {
  /**
   * - `identity_changed`: the user has a new identity, and so a new safety number.
   * - `device_returned`: a device that they had signed out is back. The server was restored, or is dishonest.
   * - `needs_consent`: one of those has happened to a verified user. Nothing is sent to them until `setVerified`.
   * - `unannounced_reader`: they can read new messages, although no record has said that they are a member.
   * - `invalid_device`: the server lists a device of theirs that is not valid. It gets no key.
   */
  readonly kind: "identity_changed" | "device_returned" | "needs_consent" | "unannounced_reader" | "invalid_device";
  readonly user: bigint;
  /** The conversation in which it was noticed. */
  readonly conversation: Uint8Array;
}

export interface SafetyNumber {
  /** 60 digits, in groups of five. */
  readonly digits: string;
  /** Whether the user has marked these digits as compared. */
  readonly verified: boolean;
}

/** One of the user's devices that can read their encrypted messages. */
export interface EnrolledDevice {
  readonly id: Uint8Array;
  readonly enrolledMs: number;
  /** The session that it last had, as in `account.sessions`, or 0. */
  readonly session: bigint;
  readonly isThis: boolean;
}

/**
 * The evidence for a message's author: only the server says so (`unsigned`), the sender's `pinned` or `verified`
 * identity has signed it, or an earlier one or an impostor has (`other_identity`).
 */
export type Provenance = "unsigned" | "pinned" | "verified" | "other_identity";

/** The description of a file in an encrypted message. */
export interface EncryptedFileInfo {
  readonly name: string;
  readonly type: string;
  readonly size: number;
}

/**
 * A session's end-to-end encryption. Once a conversation is encrypted, the session encrypts its messages, edits, files
 * and the signals of its calls, and opens those that arrive.
 */
export interface Encryption {
  /** The record from which a conversation is encrypted, if it is. Mark its earlier messages as not encrypted. */
  encryptedFrom(conversation: Uint8Array): bigint | undefined;
  /** The stored state. The event `encryption` says when it changes. */
  state(): Promise<EncryptionState>;
  /** Asks the server whether the account has an identity and this device. */
  refresh(): Promise<EncryptionState>;
  /** Returns a new recovery key. Whoever loses it and their devices loses their encrypted messages. */
  createRecoveryKey(): Promise<string>;
  /**
   * Sets this device up. The first device of an account brings a new key. Each later one needs that key, and fails with
   * `bad_credentials` for any other, or with `bad_field` for a typing error. It then reads the user's earlier messages.
   */
  enroll(recoveryKey: string): Promise<void>;
  /**
   * Gives a user who has lost their recovery key a new identity. Their other devices need the new key, earlier messages
   * open only where they already have, and their peers are told. `password` is empty for a user who has none.
   */
  replaceIdentity(recoveryKey: string, password: string): Promise<void>;
  /** Turns encryption on for a 1:1 or a group, for good. Every member must have set it up. */
  encrypt(conversation: Uint8Array): Promise<void>;
  /** The users who can read what this device sends now. Unlike the server's list of members, it cannot hide one. */
  readers(conversation: Uint8Array): Promise<bigint[]>;
  provenance(message: { conversation: Uint8Array; seqId: bigint }): Promise<Provenance>;
  /** The name, type and size of a file, or `undefined` if it is not encrypted. `Session.download` decrypts it. */
  file(media: bigint): Promise<EncryptedFileInfo | undefined>;
  /** The digits that the user compares with another, in person or on another channel. */
  safetyNumber(user: bigint): Promise<SafetyNumber>;
  /** Marks another user's safety number as compared or not. Either way, the user accepts their present identity. */
  setVerified(user: bigint, digits: string, verified: boolean): Promise<void>;
  dismiss(notice: EncryptionNotice): Promise<void>;
  devices(): Promise<EnrolledDevice[]>;
  /** Removes one of the user's devices. It can read no later message. */
  removeDevice(id: Uint8Array): Promise<void>;
}
