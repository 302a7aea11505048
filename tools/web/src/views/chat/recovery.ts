// Brings back what an earlier page has left unsent in a conversation, and guards what is not stored yet.

import type { Account } from "../../model/account.ts";
import { restoreRecording } from "../../model/recorder.ts";
import { dialogIsOpen } from "../../ui/dialog.tsx";
import type { ChatState } from "./state.ts";
import { showChosenFiles } from "./uploads.tsx";

/** Returns a function that stops waiting for drafts which another tab holds. */
export function recoverDrafts(account: Account, chat: ChatState, showRecording: () => void): () => void {
  const { drafts, draftFiles, recordings } = account;
  const left = new AbortController();
  async function recoverRecording() {
    const found = await draftFiles.recover(chat.draftId, "recording", left.signal);
    if (!found || recordings.has(chat.draftId)) return found?.draft.release();
    recordings.set(chat.draftId, Promise.resolve(restoreRecording(found)));
    showRecording();
  }
  async function recoverFiles() {
    const found = await draftFiles.recover(chat.draftId, "chosen", left.signal);
    if (!found || dialogIsOpen.value) return found?.draft.release();
    showChosenFiles(chat, found.files, found);
  }
  for (const recovery of [recoverRecording(), recoverFiles(), drafts.recoverEdit(chat.draftId)])
    recovery.catch(console.debug);
  return () => left.abort();
}

/** Makes the browser ask before it closes or reloads a page that would lose something. Returns a function that stops. */
export function guardDrafts({ draftFiles }: Account): () => void {
  const ask = (event: Event) => void (draftFiles.hasUnsaved && event.preventDefault());
  addEventListener("beforeunload", ask);
  return () => removeEventListener("beforeunload", ask);
}
