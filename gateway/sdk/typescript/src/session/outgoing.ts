// Converts what the app passes to `send` into what the offline queue stores.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { checkConversation, checkOptional, checkType, isSet, toMessage, wrongArgument } from "../arguments.js";
import { type Content, sizeOf } from "../content.js";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { encodeUtf8 } from "../platform/utf8.js";
import { Kind } from "../records.js";
import type { PendingEdit, PendingFile } from "../replica/pending.js";
import { isBlob, nameOf, typeOf } from "../transfer.js";

/** A text, or a message of any kind. A string as `content` is encoded as UTF-8. */
export type NewMessage =
  | string
  | {
      /** Default: `Kind.File` with `files`, and otherwise `Kind.Text`. */
      kind?: number | undefined;
      content?: Uint8Array | string | undefined;
      extras?: MessageInitShape<typeof proto.ExtrasSchema> | undefined;
      /** Stored in the offline queue, and uploaded before the message is sent. Their ids follow `extras.media`. */
      files?: NewFile[] | undefined;
    };

export interface NewFile {
  data: Blob | Uint8Array;
  /** Default: the name of a `File`. */
  name?: string | undefined;
  /** The MIME type. Default: that of a `Blob`. */
  type?: string | undefined;
  /** Whether to send the message without this file if it is refused, as for a thumbnail. Default: false. */
  optional?: boolean | undefined;
  /** Whether a photo or video keeps the metadata that says where it was taken. Default: false. */
  keepLocation?: boolean | undefined;
}

/** A checked message, which has no id yet. */
export interface Draft {
  message: proto.Outgoing;
  files: PendingFile[];
  contents: Content[];
}

export function toDraft(conversation: Uint8Array, message: NewMessage): Draft {
  checkConversation(conversation);
  const { kind, content, extras, files } = toFields(message);
  const contents = (files ?? []).map(toContent);
  const init = {
    conversation,
    kind: kind ?? (contents.length > 0 ? Kind.File : Kind.Text),
    content: typeof content === "string" ? encodeUtf8(content) : content,
    extras,
  };
  const describe = (content: Content, index: number) => ({
    name: files?.[index]?.name ?? nameOf(content),
    type: files?.[index]?.type ?? typeOf(content),
    size: sizeOf(content),
    optional: files?.[index]?.optional ?? false,
    ...(files?.[index]?.keepLocation && { keepLocation: true }),
  });
  const outgoing = toMessage(proto.OutgoingSchema, init, "message");
  // The copy of a streamed message is an ordinary one.
  delete outgoing.extras?.stream;
  return { message: outgoing, files: contents.map(describe), contents };
}

/** Checks an edit of a queued message. It has only the fields that the app has set. */
export function toEdit(message: NewMessage): PendingEdit & { contents: Content[] } {
  const given = toFields(message);
  const { message: checked, files, contents } = toDraft(new Uint8Array(16), message);
  const fields = {
    ...(isSet(given.kind) && { kind: checked.kind }),
    ...(isSet(given.content) && { content: checked.content }),
    ...(isSet(given.extras) && { extras: checked.extras }),
  };
  return { fields, files: isSet(given.files) ? files : undefined, contents };
}

export async function readContent(content: Content): Promise<Uint8Array> {
  try {
    return content instanceof Uint8Array ? content : new Uint8Array(await content.arrayBuffer());
  } catch (cause) {
    throw new SkeinError("transfer_failed", `cannot read the file: ${(cause as Error).message}`, { cause });
  }
}

export function toFields(message: NewMessage): Exclude<NewMessage, string> {
  if (typeof message === "string") return { content: message };
  const shape = "a string or `{ kind, content, extras, files }`";
  const given: unknown = message;
  if (typeof given !== "object" || given === null) throw wrongArgument("a message", shape, given);
  checkType(message, "object", "a message that is not a string");
  const { content, extras, files } = message;
  const unknown = Object.keys(message).find((name) => !["kind", "content", "extras", "files"].includes(name));
  // Other properties do no harm beside a content, as when a record is sent on. Alone, they are a misnamed content.
  if (unknown !== undefined && ![content, extras, files].some(isSet)) {
    throw new TypeError(`a message must be ${shape}, but has \`${unknown}\``);
  }
  if (isSet(content) && typeof content !== "string" && !((content as unknown) instanceof Uint8Array)) {
    throw wrongArgument("message.content", "a string or a Uint8Array", content);
  }
  if (isSet(files) && !Array.isArray(files)) throw wrongArgument("message.files", "an array", files);
  return message;
}

function toContent(file: NewFile, index: number): Content {
  checkType(file, "object", `message.files[${index}]`);
  checkOptional(file, { name: "string", type: "string", optional: "boolean", keepLocation: "boolean" });
  // The app may reuse its buffer as soon as the call returns.
  if (file.data instanceof Uint8Array) return new Uint8Array(file.data);
  if (isBlob(file.data)) return file.data;
  throw wrongArgument(`message.files[${index}].data`, "a Uint8Array or a readable Blob", file.data);
}
