// One message of the open conversation, which may be far from the loaded part of the timeline.

import { computed, useSignal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { isMessage, toHex, type proto, type Session } from "skein-client";
import { isShown, scheduleExpiry } from "skein-client/view";
import { useAccount } from "../context.ts";
import type { ChatState } from "./state.ts";

/** Finds a message in the timeline, or else reads it from the store or the server. */
export function useMessage(chat: ChatState, seqId: bigint | undefined): proto.Record | undefined {
  const { session, connection } = useAccount();
  const findLoaded = () => chat.timeline.slice.value?.rows.find((row) => row.seqId === seqId);
  const loaded = useMemo(() => computed(findLoaded), [seqId]).value;
  const read = useSignal<proto.Record>();
  useEffect(() => {
    if (!loaded && seqId !== undefined) return followMessage(session, chat, seqId, (message) => (read.value = message));
    read.value = undefined;
  }, [seqId, loaded === undefined, connection.value]);
  return loaded ?? (read.value?.seqId === seqId ? read.value : undefined);
}

/** Reads a message now, and again when it is edited, recalled or removed or expires. Returns a function that stops. */
function followMessage(session: Session, chat: ChatState, seqId: bigint, show: (message?: proto.Record) => void) {
  let reads = 0;
  let cancelExpiry = () => {};

  async function read() {
    const current = ++reads;
    const { records } = await session.history(chat.conversation, { before: seqId + 1n, limit: 1 });
    if (current !== reads) return;
    const message = records.find((one) => one.seqId === seqId && isMessage(one) && isShown(one, session.now()));
    show(message);
    cancelExpiry();
    cancelExpiry = scheduleExpiry(message ? [message] : [], session.now(), reread);
  }

  const reread = () => void read().catch(console.debug);
  const unsubscribers = [
    session.on("record", ({ conversation, edited, recalled }) => {
      if ((edited ?? recalled)?.seqId === seqId && toHex(conversation) === chat.id) reread();
    }),
    session.on("update", (message) => {
      if (message.seqId === seqId && toHex(message.conversation) === chat.id) reread();
    }),
    session.on("redacted", ({ conversation }) => toHex(conversation) === chat.id && reread()),
    session.on("remove", ({ conversation, fromSeq, toSeq }) => {
      if (fromSeq <= seqId && seqId <= toSeq && toHex(conversation) === chat.id) reread();
    }),
  ];
  reread();
  return () => {
    reads++;
    cancelExpiry();
    for (const unsubscribe of unsubscribers) unsubscribe();
  };
}
