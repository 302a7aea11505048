// The request and reply types of every operation, derived from the generated tables.

import { type MessageInitShape, type MessageShape, create, fromBinary } from "@bufbuild/protobuf";
import { checkType, isSet, toMessage } from "./arguments.js";
import { operations, pushes } from "./generated/tables.js";

/** The name of an operation, such as `group.create`. */
export type Operation = keyof typeof operations;
/** An operation's request. Omitted fields have their default value. */
export type Request<O extends Operation> = MessageInitShape<(typeof operations)[O]["request"]>;
/** An operation's reply. */
export type Reply<O extends Operation> = MessageShape<(typeof operations)[O]["reply"]>;

type PushName = keyof typeof pushes;
export type Push = { [P in PushName]: { name: P; body: MessageShape<(typeof pushes)[P]["body"]> } }[PushName];

const pushNames = new Map<number, PushName>(
  Object.entries(pushes).map(([name, { number }]) => [number, name as PushName]),
);

/** Decodes a push, unless it is newer than this client. */
export function decodePush(operation: number, body: Uint8Array): Push | undefined {
  const name = pushNames.get(operation);
  return name && ({ name, body: fromBinary(pushes[name].body, body) } as Push);
}

/** Checks an operation and a request from the app, and returns a copy of the request. */
export function toRequest<O extends Operation>(operation: O, request: Request<O> | undefined): Request<O> {
  checkType(operation, "string", "the operation");
  if (!Object.prototype.hasOwnProperty.call(operations, operation)) {
    throw new TypeError(`there is no operation "${operation}"`);
  }
  const message = toMessage(operations[operation].request, request ?? {}, `${operation}: request`);
  if (operation === "profile.set") (message as { keep?: number }).keep ??= omittedProfileFields(request ?? {});
  return message as Request<O>;
}

/** The value of `Profile.keep` with which the fields that a request omits stay as they are. */
function omittedProfileFields(request: object): number {
  const isOmitted = (name: string) => !isSet((request as Record<string, unknown>)[name]);
  return ["nickname", "avatar", "bio", "extra"].reduce((keep, name, bit) => keep | (+isOmitted(name) << bit), 0);
}

/** Returns a copy of a request in which the id that makes retries idempotent is set, if the request has one. */
export function withRequestId<O extends Operation>(
  operation: O,
  request: Request<O>,
  newId: () => Uint8Array,
): Request<O> {
  const message: Record<string, unknown> = { ...create(operations[operation].request, request as never) };
  for (const field of ["requestId", "clientMsgId"]) {
    const id = message[field];
    if (id instanceof Uint8Array && id.length === 0) message[field] = newId();
  }
  return message as Request<O>;
}
