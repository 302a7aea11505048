// The bar that replaces the message field while the user records a voice note.

import { useSignal } from "@preact/signals";
import { SendHorizontal, Trash2 } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { formatDuration } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { Recorder, type Recording } from "../../model/recorder.ts";
import { IconButton } from "../../ui/button.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { useReply } from "./composed-text.ts";
import type { ChatState } from "./state.ts";

const TICK_MS = 250;

/** It records from when it appears. Leaving the conversation stops the recording, which then waits here. */
export function RecordingBar({ chat, onDone }: { chat: ChatState; onDone: () => void }) {
  const { uploads, recordings, draftFiles } = useAccount();
  const replyTo = useReply(chat);
  const bar = useRef<HTMLDivElement>(null);
  const recorder = useSignal<Recording>();
  const elapsedMs = useSignal(0);
  useEffect(() => {
    const starting = recordings.get(chat.draftId) ?? Recorder.start(() => draftFiles.create(chat.draftId, "recording"));
    recordings.set(chat.draftId, starting);
    starting.then((started) => (recorder.value = started), close);
    reportFailure(starting);
    bar.current?.querySelector("button")?.focus();
    const timer = setInterval(() => (elapsedMs.value = recorder.value?.elapsedMs ?? elapsedMs.value), TICK_MS);
    return () => {
      clearInterval(timer);
      starting.then((started) => started.stop(), console.debug);
    };
  }, []);

  function close() {
    recordings.get(chat.draftId)?.then(({ draft }) => draft.discard(), console.debug);
    recordings.delete(chat.draftId);
    onDone();
  }

  async function send(recording: Recording) {
    recorder.value = undefined;
    try {
      await uploads.addPrepared(chat.conversation, [await recording.finish()], {
        text: "",
        replyTo,
        thread: chat.thread,
      });
    } catch (error) {
      // The user can send it again once the queue has room.
      recorder.value = recording;
      throw error;
    }
    await recording.draft.discard();
    close();
    if (replyTo) chat.setSubject();
    chat.showNewest();
  }

  return (
    <div
      ref={bar}
      class={`composer-input recording ${recorder.value?.isStopped ? "stopped" : ""}`}
      onKeyDown={(event) => event.key === "Escape" && close()}
    >
      <IconButton icon={Trash2} label={t().discardRecording} onClick={close} />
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
