// What the user can see. A message counts as read only if they could see it; any other message notifies.

import { computed, signal } from "@preact/signals";
import { pageVisible } from "../model/account.ts";
import { dialogIsOpen } from "../ui/dialog.tsx";

/** A window that other windows cover completely can still count as visible, but it does not have the focus. */
const pageFocused = signal(document.hasFocus());
const readFocus = () => (pageFocused.value = document.hasFocus());
addEventListener("focus", readFocus);
addEventListener("blur", readFocus);
document.addEventListener("visibilitychange", readFocus);

/** Whether the user is at this page, and no dialog covers it. */
export const attentive = computed(() => pageVisible.value && pageFocused.value && !dialogIsOpen.value);

/** The conversation whose end is on the screen, so that a new message scrolls into view. */
export const followedConversation = signal<string>();
