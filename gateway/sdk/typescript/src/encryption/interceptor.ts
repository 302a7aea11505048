// Takes over a connection's calls that concern encrypted conversations, whichever part of the session or the app makes them.
//
// Invariant: no request carries plaintext of a conversation that is known to be encrypted. It is encrypted, or refused here.

import { create, toBinary } from "@bufbuild/protobuf";
import type { Connection } from "../connection.js";
import * as proto from "../generated/client_pb.js";
import type { Operation, Request } from "../operations.js";
import { type Keys, refusal } from "./keys.js";
import { Lanes, checkLength } from "./lanes.js";
import type { Marks } from "./marks.js";
import type { Opener, Source } from "./opener.js";

export interface Knowledge {
  /** Whether the account is known to have an identity, so that any of its conversations may have become encrypted. */
  readonly hasIdentity: boolean;
  /** Whether a conversation is encrypted. The server is asked if the news may not have arrived. */
  isEncrypted(conversation: Uint8Array): Promise<boolean>;
}

export class Interceptor {
  readonly #lanes: Lanes;

  constructor(
    private readonly connection: Connection,
    user: bigint,
    private readonly keys: Keys,
    private readonly marks: Marks,
    private readonly opener: Opener,
    private readonly knowledge: Knowledge,
  ) {
    this.#lanes = new Lanes(connection, user, keys, opener, (conversation) => knowledge.isEncrypted(conversation));
  }

  /** Returns `undefined` for a call that goes to the server as it is. */
  call(operation: Operation, request: unknown): Promise<unknown> | undefined {
    switch (operation) {
      case "message.send":
        return this.#send(create(proto.SendSchema, request as Request<typeof operation>));
      case "message.history":
        return this.#readRecords(operation, request as Request<typeof operation>, "history");
      case "message.versions": {
        const versions = request as Request<typeof operation>;
        return this.#readRecords(operation, versions, versions.seqId ?? 0n);
      }
      case "conversation.list":
        return this.#readRows(this.connection.callAsIs(operation, request as never), (page) => page.conversations);
      case "conversation.open":
        return this.#readRows(this.connection.callAsIs(operation, request as never), (row) => [row]);
      case "message.search":
        return this.#refuseIfEncrypted(operation, request) ?? this.#search(request as Request<typeof operation>);
      default:
        return this.#refuseIfEncrypted(operation, request) ?? this.#encrypt(operation, request);
    }
  }

  #send(send: proto.Send): Promise<unknown> | undefined {
    const needsLanes =
      this.knowledge.hasIdentity || send.messages.some(({ conversation }) => this.marks.from(conversation));
    return needsLanes && send.messages.length > 0 ? this.#lanes.send(send) : undefined;
  }

  async #readRecords<O extends "message.history" | "message.versions">(
    operation: O,
    request: Request<O>,
    source: Source,
  ) {
    const page: proto.HistoryReply = await this.connection.callAsIs(operation, request);
    const opening = this.opener.open(page.root ? [page.root, ...page.records] : page.records, source);
    return opening ? opening.then(() => page) : page;
  }

  async #readRows<R>(reading: Promise<R>, rowsOf: (reply: R) => proto.Conversation[]): Promise<R> {
    const reply = await reading;
    const opening = this.opener.open(this.opener.previewsOf(rowsOf(reply)), "delivered");
    return opening ? opening.then(() => reply) : reply;
  }

  /** The server can find no encrypted message, so any that it returns is its own work. */
  async #search(request: Request<"message.search">): Promise<proto.SearchReply> {
    const reply = await this.connection.callAsIs("message.search", request);
    const isForged = reply.records.map((record) => this.marks.covers(record));
    const keep = <T>(all: T[]) => all.filter((_, index) => !isForged[index]);
    return { ...reply, records: keep(reply.records), matches: keep(reply.matches) };
  }

  #refuseIfEncrypted(operation: Operation, request: unknown): Promise<never> | undefined {
    const { conversation, toConversation, text, name, type } = request as Record<string, Uint8Array | undefined>;
    const showsText =
      operation === "message.stream_open" ||
      operation === "message.search" ||
      operation === "message.forward" ||
      (operation === "conversation.draft" && text?.length) ||
      (operation === "media.create" && (name?.length || type?.length));
    if (!showsText || !this.marks.from(toConversation ?? conversation)) return undefined;
    return Promise.reject(refusal(`the conversation is encrypted, and ${operation} would show its text to the server`));
  }

  #encrypt(operation: Operation, request: unknown): Promise<unknown> | undefined {
    const isEncrypted = () => this.marks.from((request as { conversation?: Uint8Array }).conversation) !== undefined;
    if (operation === "message.edit" && isEncrypted()) return this.#edit(request as Request<typeof operation>);
    if (operation === "message.report" && isEncrypted()) return this.#report(request as Request<typeof operation>);
    if (operation === "call.signal" && isEncrypted()) return this.#signal(request as Request<typeof operation>);
    return undefined;
  }

  async #edit(request: Request<"message.edit">): Promise<proto.EditReply> {
    const edit = create(proto.EditMessageSchema, request);
    checkLength(this.connection, edit.content);
    const bytes = toBinary(proto.EditMessageSchema, edit);
    const seqId = await this.keys.use((keyring) => keyring.edit(this.keys.history, bytes));
    return create(proto.EditReplySchema, { seqId });
  }

  async #report(request: Request<"message.report">): Promise<proto.ReportReply> {
    const report = create(proto.ReportMessageSchema, request);
    const signedMessage = await this.keys.use((keyring) => keyring.signedMessage(report.conversation, report.seqId));
    return this.connection.callAsIs("message.report", { ...report, signedMessage });
  }

  async #signal(request: Request<"call.signal">): Promise<proto.Call> {
    const signal = create(proto.CallSignalSchema, request);
    const seal = () =>
      this.keys.use((keyring) => keyring.sealSignal(this.keys.history, toBinary(proto.CallSignalSchema, signal)));
    return this.connection.callAsIs("call.signal", { ...signal, data: signal.data && (await seal()) });
  }
}
