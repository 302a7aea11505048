// What the user can see. A message counts as read only if they could see it; any other message notifies.

import { computed, effect, signal } from "@preact/signals";
import { storeName } from "../base.ts";
import { pageVisible } from "../model/account.ts";
import { dialogIsOpen } from "../ui/dialog.tsx";

/** A window that other windows cover completely can still count as visible, but it does not have the focus. */
const pageFocused = signal(document.hasFocus());
const readFocus = () => (pageFocused.value = document.hasFocus());
addEventListener("focus", readFocus);
addEventListener("blur", readFocus);
document.addEventListener("visibilitychange", readFocus);

export const pageInUse = computed(() => pageVisible.value && pageFocused.value);

/** Set while a call takes the place of the chats. */
export const chatsHidden = signal(false);

/** Whether the user is at this page, and no dialog or call covers it. */
export const attentive = computed(() => pageInUse.value && !dialogIsOpen.value && !chatsHidden.value);

/** The conversation whose end is on the screen, so that a new message scrolls into view. */
export const followedConversation = signal<string>();

/** The conversation whose new messages the user sees in this tab as they arrive. */
export const watchedConversation = computed(() => (attentive.value ? followedConversation.value : undefined));

// A tab tells the others what it watches by holding a lock, which the browser releases even if the tab crashes.
effect(() => {
  if (watchedConversation.value === undefined || !("locks" in navigator)) return;
  let release: () => void;
  const released = new Promise<void>((resolve) => (release = resolve));
  navigator.locks.request(nameLock(watchedConversation.value), { mode: "shared" }, () => released).catch(console.debug);
  return () => release();
});

export async function isWatchedInAnyTab(conversation: string): Promise<boolean> {
  const { held = [] } = await navigator.locks.query();
  return held.some(({ name }) => name === nameLock(conversation));
}

function nameLock(conversation: string): string {
  return `${storeName}/watching/${conversation}`;
}
