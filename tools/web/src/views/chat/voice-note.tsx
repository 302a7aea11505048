// The bar that replaces the message field while the user records a voice note.

import { useSignal } from "@preact/signals";
import { SendHorizontal, Trash2 } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { formatDuration } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { Recorder } from "../../model/recorder.ts";
import { IconButton } from "../../ui/button.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import type { ChatState } from "./state.ts";

const TICK_MS = 250;

/** It records from when it appears. Leaving the conversation discards the recording. */
export function RecordingBar({ chat, onDone }: { chat: ChatState; onDone: () => void }) {
  const { uploads } = useAccount();
  const bar = useRef<HTMLDivElement>(null);
  const recorder = useSignal<Recorder>();
  const elapsedMs = useSignal(0);
  useEffect(() => {
    const starting = Recorder.start();
    starting.then((started) => (recorder.value = started), onDone);
    reportFailure(starting);
    bar.current?.querySelector("button")?.focus();
    const timer = setInterval(() => (elapsedMs.value = recorder.value?.elapsedMs ?? 0), TICK_MS);
    return () => {
      clearInterval(timer);
      starting.then((started) => started.cancel(), console.debug);
    };
  }, []);

  async function send(recording: Recorder) {
    recorder.value = undefined;
    onDone();
    await uploads.add(chat.conversation, [await recording.finish()], "");
    chat.showNewest();
  }

  return (
    <div ref={bar} class="composer-input recording" onKeyDown={(event) => event.key === "Escape" && onDone()}>
      <IconButton icon={Trash2} label={t().discardRecording} onClick={onDone} />
      <span role="timer" aria-label={t().recording}>
        {formatDuration(elapsedMs.value)}
      </span>
      <IconButton
        icon={SendHorizontal}
        label={t().sendRecording}
        class="primary"
        disabled={!recorder.value}
        onClick={() => recorder.value && reportFailure(send(recorder.value))}
      />
    </div>
  );
}
