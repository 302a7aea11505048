// Checks of the app's arguments, which in plain JavaScript can be anything.
//
// Invariant: an argument is checked before it reaches a transaction, where an error would end the session.

import { type DescField, type DescMessage, type MessageShape, ScalarType } from "@bufbuild/protobuf";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";

type TypeName = "string" | "number" | "boolean" | "function" | "object";

const INTEGER = "a bigint, a safe integer or a string of digits";
const BYTES = "a Uint8Array (`fromHex` converts an id)";
const WIDE_INTEGERS = [ScalarType.INT64, ScalarType.UINT64, ScalarType.SINT64, ScalarType.FIXED64, ScalarType.SFIXED64];

export function wrongArgument(name: string, expected: string, value: unknown): TypeError {
  return new TypeError(`${name} must be ${expected}, but is ${describe(value)}`);
}

export function checkType(value: unknown, type: TypeName, name: string): void {
  const isRight = type === "object" ? isObject(value) : typeof value === type;
  if (!isRight) throw wrongArgument(name, type === "object" ? "an object" : `a ${type}`, value);
}

/** Checks the types of those properties that are set. */
export function checkOptional<T extends object>(options: T, types: Partial<Record<keyof T, TypeName>>): void {
  for (const [name, type] of Object.entries(types) as [keyof T & string, TypeName][]) {
    if (isSet(options[name])) checkType(options[name], type, `\`${name}\``);
  }
}

export function checkBytes(value: unknown, name: string): void {
  if (!(value instanceof Uint8Array)) throw wrongArgument(name, BYTES, value);
}

export function checkConversation(value: unknown): void {
  if (value instanceof Uint8Array && value.length === 16) return;
  throw wrongArgument("a conversation id", "a Uint8Array of 16 bytes (`fromHex` converts a string)", value);
}

export function checkAtLeast(value: unknown, least: number, name: string): void {
  if (typeof value !== "number" || !(value >= least)) throw wrongArgument(name, `a number from ${least} up`, value);
}

export function checkPendingId(value: unknown): void {
  if (!Number.isSafeInteger(value)) throw wrongArgument("`id`", "the `id` of a pending message", value);
}

/** Converts a `seqId` or the id of a user or file. The HTTP API has them as numbers and strings. */
export function toUint64(value: unknown, name: string): bigint {
  if (!isInteger(value)) throw wrongArgument(name, INTEGER, value);
  const integer = BigInt(value);
  if (BigInt.asUintN(64, integer) !== integer) throw wrongArgument(name, "from 0 to 2^64 - 1", value);
  return integer;
}

/** Returns a copy of `init` as a message in which every field has its declared type. */
export function toMessage<D extends DescMessage>(schema: D, init: unknown, name: string): MessageShape<D> {
  checkMessage(schema, init, name);
  try {
    return fromBinary(schema, toBinary(schema, create(schema, init as never)));
  } catch (cause) {
    throw new TypeError(`${name} is invalid: ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
  }
}

export function isSet<T>(value: T): value is NonNullable<T> {
  return value !== undefined && value !== null;
}

function checkMessage(schema: DescMessage, init: unknown, path: string): void {
  if (!isObject(init)) throw wrongArgument(path, "an object", init);
  for (const field of schema.fields) {
    const value = readField(field, init);
    const name = `${path}.${field.localName}`;
    if (!isSet(value)) {
      if (isSet(init[field.name])) throw new TypeError(`${path}.${field.name} must be written as ${spell(field)}`);
    } else if (field.fieldKind === "map") {
      checkType(value, "object", name);
    } else if (field.fieldKind === "list") {
      if (!Array.isArray(value)) throw wrongArgument(name, "an array", value);
      value.forEach((item, index) => checkValue(field, item, `${name}[${index}]`));
    } else {
      checkValue(field, value, name);
    }
  }
  checkSomeKnown(schema, init, path);
}

/** Unknown properties pass beside known ones, because an app may spread a reply into a request. */
function checkSomeKnown({ members }: DescMessage, init: Record<string, unknown>, path: string): void {
  const known = members.map(({ localName }) => localName);
  if (known.length === 0 || known.some((name) => name in init)) return;
  const unknown = Object.keys(init).find((name) => !name.startsWith("$") && isSet(init[name]));
  if (unknown !== undefined) throw new TypeError(`${path} has no field \`${unknown}\`, only ${known.join(", ")}`);
}

function readField({ oneof, localName }: DescField, init: Record<string, unknown>): unknown {
  if (!oneof) return init[localName];
  const chosen = init[oneof.localName];
  return isObject(chosen) && chosen.case === localName ? chosen.value : undefined;
}

function spell({ oneof, localName }: DescField): string {
  return oneof ? `\`${oneof.localName}: { case: "${localName}", value }\`` : `\`${localName}\``;
}

function checkValue({ message, scalar }: DescField, value: unknown, name: string): void {
  if (message) return checkMessage(message, value, name);
  if (scalar === ScalarType.BYTES) return Array.isArray(value) ? undefined : checkBytes(value, name);
  if (scalar === ScalarType.STRING) return checkType(value, "string", name);
  if (scalar === ScalarType.BOOL) return checkType(value, "boolean", name);
  if (isInteger(value)) return;
  if (scalar !== undefined && WIDE_INTEGERS.includes(scalar)) throw wrongArgument(name, INTEGER, value);
  checkType(value, "number", name);
}

function isInteger(value: unknown): value is bigint | number | string {
  return typeof value === "bigint" || Number.isSafeInteger(value) || (typeof value === "string" && /^\d+$/.test(value));
}

function isObject(value: unknown): value is Record<string, unknown> {
  const isOther = Array.isArray(value) || ArrayBuffer.isView(value) || value instanceof Promise;
  return typeof value === "object" && value !== null && !isOther;
}

/** Shows no string's content, which may be a password. */
function describe(value: unknown): string {
  if (value instanceof Uint8Array) return `a Uint8Array of ${value.length} bytes`;
  if (value instanceof Promise) return "a Promise (is an `await` missing?)";
  if (Array.isArray(value)) return "an array";
  if (typeof value === "number" || typeof value === "bigint" || typeof value === "boolean") return String(value);
  if (value === undefined || value === null) return String(value);
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}
