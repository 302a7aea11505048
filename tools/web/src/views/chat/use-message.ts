// One message of the open conversation, which may be far from the loaded part of the timeline.

import { useComputed, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { isMessage, toHex, type proto, type Session } from "skein-client";
import { isShown } from "../../model/records.ts";
import { TIMER_MS_MAX } from "../../model/timeline.ts";
import { useAccount } from "../context.ts";
import type { ChatState } from "./state.ts";

/** Finds a message in the timeline, or else reads it from the store or the server. `seqId` must not change. */
export function useMessage(chat: ChatState, seqId: bigint): proto.Record | undefined {
  const { session, connection } = useAccount();
  const loaded = useComputed(() => chat.timeline.slice.value?.rows.find((row) => row.seqId === seqId)).value;
  const read = useSignal<proto.Record>();
  useEffect(() => {
    if (!loaded) return followMessage(session, chat, seqId, (message) => (read.value = message));
    read.value = undefined;
  }, [loaded === undefined, connection.value]);
  return loaded ?? read.value;
}

/** Reads a message now, and again when it is edited, recalled or removed or expires. Returns a function that stops. */
function followMessage(session: Session, chat: ChatState, seqId: bigint, show: (message?: proto.Record) => void) {
  let reads = 0;
  let timer: ReturnType<typeof setTimeout> | undefined;

  async function read() {
    const current = ++reads;
    const { records } = await session.history(chat.conversation, { before: seqId + 1n, limit: 1 });
    if (current !== reads) return;
    const message = records.find((one) => one.seqId === seqId && isMessage(one) && isShown(one, session.now()));
    show(message);
    clearTimeout(timer);
    if (message?.expiresAtMs)
      timer = setTimeout(reread, Math.min(TIMER_MS_MAX, Number(message.expiresAtMs) - session.now()));
  }

  const reread = () => void read().catch(console.debug);
  const unsubscribers = [
    session.on("record", ({ conversation, edited, recalled }) => {
      if ((edited ?? recalled)?.seqId === seqId && toHex(conversation) === chat.id) reread();
    }),
    session.on("remove", ({ conversation, fromSeq, toSeq }) => {
      if (fromSeq <= seqId && seqId <= toSeq && toHex(conversation) === chat.id) reread();
    }),
  ];
  reread();
  return () => {
    reads++;
    clearTimeout(timer);
    for (const unsubscribe of unsubscribers) unsubscribe();
  };
}
