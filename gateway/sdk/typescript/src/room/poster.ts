// Sends a watcher's messages. They bypass the offline queue and the store, which are for the user's own conversations.
//
// Invariants: a message keeps its `clientMsgId` unless the server has said that it did not store the message. A `Room`
// has one message in flight at a time, so its messages keep their order.

import type { Connection } from "../connection.js";
import { SkeinError, fromRefusal, toSkeinError } from "../error.js";
import type * as proto from "../generated/client_pb.js";
import { type CancelSignal, onAbort, throwIfAborted } from "../platform/cancel.js";
import { type PendingFile, withMedia } from "../replica/pending.js";
import type { Draft } from "../session/outgoing.js";
import { type Sender, toRecord } from "../session/sender.js";
import { type ServerClock, backoffMs, sleep } from "../timing.js";
import type { Transfers } from "../transfer.js";
import { NOT_ABOUT_THE_ROOM, type Watch } from "./watch.js";

export class Poster {
  constructor(
    readonly user: { readonly id: bigint; readonly name: string },
    private readonly clock: ServerClock,
    private readonly transfers: Transfers,
    /** All sends of a connection share one epoch, which the offline queue keeps. */
    private readonly epochs: Pick<Sender, "epoch" | "endEpoch">,
    private readonly acked: (record: proto.Record) => void,
  ) {}

  /** Tries until the server has stored or refused the message, or `stop` aborts. */
  async post(watch: Watch, draft: Draft, stop: CancelSignal): Promise<proto.Record> {
    // An id has the server's time, which is known only once there has been a connection.
    await whenLive(watch, stop);
    const message = withMedia({ message: draft.message, files: await this.#upload(draft, stop) });
    message.clientMsgId = this.clock.newId();
    for (let failures = 0; ; failures++) {
      const connection = await whenLive(watch, stop);
      const { epoch } = this.epochs;
      try {
        return await this.#send(connection, epoch, message);
      } catch (cause) {
        const error = toSkeinError(cause, "disconnected");
        if (!error.temporary && error.code !== "clock_skew" && !NOT_ABOUT_THE_ROOM.includes(error.code)) throw error;
        this.epochs.endEpoch(epoch);
        if (error.code === "clock_skew") message.clientMsgId = await this.#makeIdAfterSkew(connection);
        // This node will accept no more messages, but another one may.
        if (error.code === "draining" || error.code === "read_only") connection.close(error);
        await sleep(Math.max(error.retryAfterMs, backoffMs(failures, Math.random())), stop);
      }
    }
  }

  async #send(connection: Connection, epoch: number, message: proto.Outgoing): Promise<proto.Record> {
    const reply = await connection.call("message.send", { epoch, messages: [message] });
    const refusal = reply.refusals[0]?.error;
    if (refusal) throw fromRefusal(refusal);
    const record = toRecord(message, this.user.id, reply, 0);
    this.acked(record);
    return record;
  }

  async #makeIdAfterSkew(connection: Connection): Promise<Uint8Array> {
    const pong = await connection.call("ping", {}).catch(() => undefined);
    if (pong) this.clock.adjust(pong.serverTimeMs);
    return this.clock.newId();
  }

  async #upload({ message, files, contents }: Draft, signal: CancelSignal): Promise<PendingFile[] | undefined> {
    const uploaded: PendingFile[] = [];
    for (const [index, content] of contents.entries()) {
      const file = files[index] as PendingFile;
      const { name, type, keepLocation } = file;
      const options = { conversation: message.conversation, name, type, keepLocation, signal };
      const media = await this.transfers.upload(content, options).catch((error: unknown) => {
        if (!file.optional || !(error instanceof SkeinError) || error.temporary) throw error;
        return undefined;
      });
      uploaded.push({ ...file, media });
    }
    return uploaded.length > 0 ? uploaded : undefined;
  }
}

async function whenLive(watch: Watch, stop: CancelSignal): Promise<Connection> {
  for (;;) {
    throwIfAborted(stop);
    if (watch.connection) return watch.connection;
    let wake!: () => void;
    const changed = new Promise<void>((resolve) => (wake = resolve));
    const stopListening = onAbort(stop, wake);
    watch.listeners.add(wake);
    await changed;
    watch.listeners.delete(wake);
    stopListening();
  }
}
