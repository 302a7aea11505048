// The one error type of this package.

import type * as proto from "./generated/client_pb.js";
import { errorNumbers } from "./generated/tables.js";

/** The name of a server error, `unknown` for one that is newer than this client, or a failure on the client's side. */
export type ErrorCode =
  | keyof typeof errorNumbers
  | "unknown"
  | "disconnected"
  | "closed"
  | "discarded"
  | "queue_full"
  | "transfer_failed"
  | "store_failed"
  | "store_damaged"
  | "lost";

const codesByNumber = new Map<number, ErrorCode>(
  Object.entries(errorNumbers).map(([code, number]) => [number, code as ErrorCode]),
);

/** A refusal by the server, or a failure on the client's side. */
export class SkeinError extends Error {
  override readonly name = "SkeinError";
  /** The server's number for the error, or 0 if the error is the client's. */
  readonly number: number;
  /** How long the server asks the client to wait before a retry. */
  readonly retryAfterMs: number;
  /** With `session_over`: the id of the server's history, which changes with a restore. Undefined if it is unknown. */
  readonly history: Uint8Array | undefined;
  /** With `session_over`: whether the account is known to have been deleted. */
  readonly accountDeleted: boolean;

  constructor(
    readonly code: ErrorCode,
    message: string,
    details: { number?: number; retryAfterMs?: number; cause?: unknown } = {},
    ending?: { history?: Uint8Array; accountDeleted?: boolean },
  ) {
    super(message, "cause" in details ? { cause: details.cause } : {});
    this.number = details.number ?? 0;
    this.retryAfterMs = details.retryAfterMs ?? 0;
    this.history = ending?.history?.length ? ending.history : undefined;
    this.accountDeleted = ending?.accountDeleted ?? false;
  }

  /** Whether the same request may succeed later. After `slow_mode` the user must send a new message instead. */
  get temporary(): boolean {
    if (this.code === "disconnected" || this.code === "internal") return true;
    return (this.number >= 400 && this.number < 500) || (this.retryAfterMs > 0 && this.code !== "slow_mode");
  }
}

type Refusal = Pick<proto.Error, "code" | "message" | "retryAfterMs"> & Partial<proto.Error>;

/** Converts an error that the server sent. */
export function fromRefusal({ code, message, retryAfterMs, ...ending }: Refusal): SkeinError {
  const details = { number: code, retryAfterMs: Number(retryAfterMs) };
  return new SkeinError(codesByNumber.get(code) ?? "unknown", message, details, ending);
}

/** Returns `cause` if it is a `SkeinError`, and otherwise wraps it in one with the given code. */
export function toSkeinError(cause: unknown, code: ErrorCode): SkeinError {
  if (cause instanceof SkeinError) return cause;
  // Some errors have only a name, such as Chromium's `QuotaExceededError`.
  return new SkeinError(code, cause instanceof Error ? cause.message || cause.name : String(cause), { cause });
}

/** For `catch`: ignores a permanent failure of a request, and throws one after which it should be repeated. */
export function unlessTemporary(cause: unknown): undefined {
  const error = toSkeinError(cause, "disconnected");
  if (error.temporary) throw error;
  return undefined;
}

/** Whether a read failed because the user has no access to the conversation, or there is none. */
export function isInvisible({ code }: SkeinError): boolean {
  return code === "not_member" || code === "no_such_conversation";
}

/** For `catch`: ignores the failure to read an invisible conversation, and throws any other. */
export function ignoreInvisible(cause: unknown): undefined {
  const error = toSkeinError(cause, "disconnected");
  if (!isInvisible(error)) throw error;
  return undefined;
}
