import { useEffect, useState } from "preact/hooks";
import { streamStateOf, type proto, type StreamSnapshot, type StreamState } from "skein-client";
import { useAccount } from "./context.ts";

/** Returns a message with its text so far, and its state if it is streamed. The conversation must not change. */
export function useStream(record: proto.Record): { message: proto.Record; state?: StreamState } {
  const { session } = useAccount();
  const [latest, setLatest] = useState<StreamSnapshot & { seqId: bigint }>();
  const { seqId } = record;
  const stored = streamStateOf(record);
  useEffect(() => {
    if (stored === "open") return session.watchStream(record, (snapshot) => setLatest({ ...snapshot, seqId }));
  }, [stored, seqId]);
  if (stored !== "open" || latest?.seqId !== seqId) return { message: record, state: stored };
  const { state, text } = latest;
  return { message: { ...record, content: new TextEncoder().encode(text), removed: state === "removed" }, state };
}
