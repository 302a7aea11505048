/* tslint:disable */
/* eslint-disable */

export type Row = [name: string, value: Uint8Array | undefined];

export interface Host {
    /** Rejects with an encoded `Error` message. */
    request(operation: string, body: Uint8Array): Promise<Uint8Array>;
    read(names: string[]): Promise<(Uint8Array | undefined)[]>;
    write(expected: Row[], changes: Row[]): Promise<boolean>;
    stateChanged(): void;
}


/**
 * One user's keys. Each method is that of `skein_keys::keyring::Keyring`.
 */
export class Keyring {
    free(): void;
    [Symbol.dispose](): void;
    connected(history: Uint8Array | number[]): Promise<void>;
    devices(): Promise<unknown[]>;
    dismiss(kind: string, user: bigint, conversation: Uint8Array | number[]): Promise<void>;
    /**
     * Takes an `EditMessage`.
     */
    edit(history: Uint8Array | number[], edit: Uint8Array | number[]): Promise<bigint>;
    /**
     * Returns the key and the ciphertext.
     */
    encryptFile(request: Uint8Array | number[], file: Uint8Array | number[]): Promise<[Uint8Array, Uint8Array<ArrayBuffer>]>;
    encrypt(conversation: Uint8Array | number[]): Promise<bigint>;
    encryptedFrom(conversation: Uint8Array | number[]): Promise<bigint>;
    enroll(key: string, replace?: string | null): Promise<void>;
    /**
     * Returns an `EncryptedFile`.
     */
    file(media: bigint): Promise<Uint8Array | undefined>;
    maintain(): Promise<void>;
    constructor(host: Host, user: bigint);
    /**
     * Takes a `CallSignal`, and returns its plaintext.
     */
    openSignal(signal: Uint8Array | number[]): Promise<string>;
    /**
     * Takes a `Deliver`. `version_of` is the message whose versions its records are, or 0. Returns for each record a
     * `Payload`, the reason why it is unreadable, `null` for an unusable edit, or `undefined`.
     */
    open(history: Uint8Array | number[], records: Uint8Array | number[], is_delivered: boolean, version_of: bigint): Promise<(Uint8Array | string | null | undefined)[]>;
    provenance(conversation: Uint8Array | number[], seq: bigint): Promise<string>;
    readers(conversation: Uint8Array | number[]): Promise<BigUint64Array>;
    refresh(): Promise<void>;
    /**
     * Takes a `Send` with the encrypted messages that got `stale_key`.
     */
    refused(conversation: Uint8Array | number[], send: Uint8Array | number[]): Promise<void>;
    removeDevice(id: Uint8Array | number[]): Promise<void>;
    rolledBack(): Promise<void>;
    safetyNumber(user: bigint): Promise<unknown>;
    /**
     * Takes a `CallSignal`, and returns the `data` to send.
     */
    sealSignal(history: Uint8Array | number[], signal: Uint8Array | number[]): Promise<string>;
    /**
     * Takes a `Send` with the messages of one conversation, and returns one with the first of them encrypted.
     */
    seal(history: Uint8Array | number[], conversation: Uint8Array | number[], send: Uint8Array | number[]): Promise<Uint8Array>;
    setVerified(user: bigint, digits: string, is_verified: boolean): Promise<void>;
    signedMessage(conversation: Uint8Array | number[], seq: bigint): Promise<Uint8Array>;
    state(): Promise<unknown>;
    /**
     * Takes an `EncryptedFile`.
     */
    uploaded(file: Uint8Array | number[]): Promise<void>;
}

/**
 * Returns a new recovery key, in its written form.
 */
export function createRecoveryKey(): string;

/**
 * Decrypts a download with `EncryptedFile.secret`.
 */
export function decryptFile(secret: Uint8Array | number[], sealed: Uint8Array | number[]): Uint8Array;

export type InitInput = RequestInfo | URL | Response | BufferSource | WebAssembly.Module;

export interface InitOutput {
    readonly memory: WebAssembly.Memory;
    readonly __wbg_keyring_free: (a: number, b: number) => void;
    readonly createRecoveryKey: () => [number, number];
    readonly decryptFile: (a: number, b: number, c: number, d: number) => [number, number, number, number];
    readonly keyring_connected: (a: number, b: number, c: number) => any;
    readonly keyring_devices: (a: number) => any;
    readonly keyring_dismiss: (a: number, b: number, c: number, d: bigint, e: number, f: number) => any;
    readonly keyring_edit: (a: number, b: number, c: number, d: number, e: number) => any;
    readonly keyring_encrypt: (a: number, b: number, c: number) => any;
    readonly keyring_encryptFile: (a: number, b: number, c: number, d: number, e: number) => any;
    readonly keyring_encryptedFrom: (a: number, b: number, c: number) => any;
    readonly keyring_enroll: (a: number, b: number, c: number, d: number, e: number) => any;
    readonly keyring_file: (a: number, b: bigint) => any;
    readonly keyring_maintain: (a: number) => any;
    readonly keyring_new: (a: any, b: bigint) => number;
    readonly keyring_open: (a: number, b: number, c: number, d: number, e: number, f: number, g: bigint) => any;
    readonly keyring_openSignal: (a: number, b: number, c: number) => any;
    readonly keyring_provenance: (a: number, b: number, c: number, d: bigint) => any;
    readonly keyring_readers: (a: number, b: number, c: number) => any;
    readonly keyring_refresh: (a: number) => any;
    readonly keyring_refused: (a: number, b: number, c: number, d: number, e: number) => any;
    readonly keyring_removeDevice: (a: number, b: number, c: number) => any;
    readonly keyring_rolledBack: (a: number) => any;
    readonly keyring_safetyNumber: (a: number, b: bigint) => any;
    readonly keyring_seal: (a: number, b: number, c: number, d: number, e: number, f: number, g: number) => any;
    readonly keyring_sealSignal: (a: number, b: number, c: number, d: number, e: number) => any;
    readonly keyring_setVerified: (a: number, b: bigint, c: number, d: number, e: number) => any;
    readonly keyring_signedMessage: (a: number, b: number, c: number, d: bigint) => any;
    readonly keyring_state: (a: number) => any;
    readonly keyring_uploaded: (a: number, b: number, c: number) => any;
    readonly wasm_bindgen__convert__closures_____invoke__h36309a1721d73c1f: (a: number, b: number, c: any, d: any) => void;
    readonly wasm_bindgen__convert__closures_____invoke__h61d2d179b48ca2a6: (a: number, b: number, c: any) => [number, number];
    readonly __wbindgen_malloc: (a: number, b: number) => number;
    readonly __wbindgen_realloc: (a: number, b: number, c: number, d: number) => number;
    readonly __wbindgen_free: (a: number, b: number, c: number) => void;
    readonly __wbindgen_exn_store: (a: number) => void;
    readonly __externref_table_alloc: () => number;
    readonly __wbindgen_externrefs: WebAssembly.Table;
    readonly __wbindgen_destroy_closure: (a: number, b: number) => void;
    readonly __externref_table_dealloc: (a: number) => void;
    readonly __wbindgen_start: () => void;
}

export type SyncInitInput = BufferSource | WebAssembly.Module;

/**
 * Instantiates the given `module`, which can either be bytes or
 * a precompiled `WebAssembly.Module`.
 *
 * @param {{ module: SyncInitInput }} module - Passing `SyncInitInput` directly is deprecated.
 *
 * @returns {InitOutput}
 */
export function initSync(module: { module: SyncInitInput } | SyncInitInput): InitOutput;

/**
 * If `module_or_path` is {RequestInfo} or {URL}, makes a request and
 * for everything else, calls `WebAssembly.instantiate` directly.
 *
 * @param {{ module_or_path: InitInput | Promise<InitInput> }} module_or_path - Passing `InitInput` directly is deprecated.
 *
 * @returns {Promise<InitOutput>}
 */
export default function __wbg_init (module_or_path: { module_or_path: InitInput | Promise<InitInput> } | InitInput | Promise<InitInput>): Promise<InitOutput>;
