// Loads the keyring, and lends it the session's store and connection. The crate skein-keys has all of its rules.
//
// Invariant: whatever a call of the keyring throws leaves here as a `SkeinError`.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type * as wasm from "../../wasm/keys.js";
import { equalBytes } from "../bytes.js";
import type { Connection } from "../connection.js";
import { SkeinError, fromRefusal, toSkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { errorNumbers } from "../generated/tables.js";
import type { Operation } from "../operations.js";
import type { Replica } from "../replica/replica.js";
import { keyRows } from "../replica/tables.js";
import type { Transaction } from "../store/store.js";
import { monotonicMs, sleep } from "../timing.js";
import type { KeysLoader } from "./encryption.js";

/** A request is repeated for this long, which outlasts an election. Pushes wait meanwhile. */
const PATIENCE_MS = 8000;
const RETRY_MS_MIN = 100;

export type Module = typeof wasm;
export type Keyring = wasm.Keyring;

export class Keys {
  connection: Connection | undefined;
  /** The `history` of the connection's `hello`. */
  history: Uint8Array = new Uint8Array();
  #loading: Promise<[Keyring, Module]> | undefined;

  constructor(
    private readonly replica: Replica,
    private readonly loader: KeysLoader | undefined,
    private readonly stateChanged: () => void,
  ) {}

  get isSupported(): boolean {
    return this.loader !== undefined;
  }

  /** Runs a call of the keyring, after loading it. */
  async use<T>(call: (keyring: Keyring, module: Module) => T | Promise<T>): Promise<T> {
    const [keyring, module] = await (this.#loading ??= this.#load());
    try {
      return await call(keyring, module);
    } catch (thrown) {
      if (thrown instanceof Uint8Array) throw fromRefusal(fromBinary(proto.ErrorSchema, thrown));
      throw toSkeinError(thrown, "store_failed");
    }
  }

  async #load(): Promise<[Keyring, Module]> {
    if (!this.loader) throw refusal("this app does not support encryption: it lacks the option `encryption`");
    try {
      const module = (await this.loader()) as Module;
      return [new module.Keyring(this.#host(), this.replica.owner.user), module];
    } catch (cause) {
      this.#loading = undefined;
      throw new SkeinError("disconnected", `cannot load the module for encryption: ${String(cause)}`, { cause });
    }
  }

  #host(): wasm.Host {
    return {
      request: (operation, body) =>
        this.#request(operation as Operation, body).catch((error: unknown) => {
          // eslint-disable-next-line @typescript-eslint/only-throw-error -- this is the module's form of a refusal
          throw toBinary(proto.ErrorSchema, toWireError(toSkeinError(error, "disconnected")));
        }),
      read: (names) => this.replica.read((transaction) => readRows(transaction, names)),
      write: (expected, changes) => this.replica.write((transaction) => writeRows(transaction, expected, changes)),
      stateChanged: () => queueMicrotask(this.stateChanged),
    };
  }

  async #request(operation: Operation, body: Uint8Array): Promise<Uint8Array> {
    const deadlineMs = monotonicMs() + PATIENCE_MS;
    for (;;) {
      if (!this.connection) throw new SkeinError("disconnected", "not connected to the server");
      try {
        return await this.connection.callEncoded(operation, body);
      } catch (error) {
        if (!(error instanceof SkeinError) || !error.temporary || error.code === "disconnected") throw error;
        if (monotonicMs() + error.retryAfterMs >= deadlineMs) throw error;
        await sleep(Math.max(error.retryAfterMs, RETRY_MS_MIN));
      }
    }
  }
}

/** A refusal that the SDK makes in the server's place. */
export function refusal(message: string): SkeinError {
  return new SkeinError("not_allowed", message, { number: errorNumbers.not_allowed });
}

/** An error without a number is the connection's, and so is temporary. */
export function toWireError({ number, message, retryAfterMs, temporary }: SkeinError): proto.Error {
  const waitMs = temporary || number === 0 ? Math.max(retryAfterMs, RETRY_MS_MIN) : retryAfterMs;
  return create(proto.ErrorSchema, { code: number || errorNumbers.unavailable, message, retryAfterMs: BigInt(waitMs) });
}

function readRows(transaction: Transaction, names: string[]): Promise<(Uint8Array | undefined)[]> {
  return Promise.all(names.map((name) => keyRows.get(transaction, [name])));
}

async function writeRows(transaction: Transaction, expected: wasm.Row[], changes: wasm.Row[]): Promise<boolean> {
  const stored = await readRows(
    transaction,
    expected.map(([name]) => name),
  );
  if (!expected.every(([, value], index) => equalBytes(value, stored[index]))) return false;
  for (const [name, value] of changes) {
    if (value) keyRows.put(transaction, [name], value);
    else keyRows.delete(transaction, [name]);
  }
  return true;
}
