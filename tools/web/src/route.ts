// The open conversation and its side panel, or a room. They live in the address's fragment, so that a reload keeps them
// and a phone's back gesture closes them.
//
// Invariant: the browser's history leads only outwards, from a panel to its chat to the list. Closing a screen therefore
// goes back in the history, so that the back gesture never opens it again.

import { signal } from "@preact/signals";

export type Panel = "details" | "search" | `thread-${bigint}`;

export interface Route {
  /** The conversation's id, in hexadecimal. */
  conversation?: string;
  panel?: Panel;
  /** The id of a group that is watched instead. Its page needs no sign-in. */
  room?: string;
}

export const route = signal(parseFragment(location.hash));
/** Counts the times that the user has moved in the browser's history. */
export const traversals = signal(0);
/** Set while the browser goes back on the app's request. */
let isReturning = false;

addEventListener("popstate", () => {
  if (isReturning) {
    isReturning = false;
    updateHistory();
  } else {
    route.value = parseFragment(location.hash);
    traversals.value++;
  }
});

/** A request to scroll to a message. The conversation's timeline clears it. */
export const requestedMessage = signal<{ conversation: string; seqId: bigint }>();

export function navigate(to: Route): void {
  route.value = to;
  if (!isReturning) updateHistory();
}

export function showMessage(conversation: string, seqId: bigint, panel?: Panel): void {
  requestedMessage.value = { conversation, seqId };
  navigate({ conversation, panel });
}

export function showThread(conversation: string, root: bigint): void {
  navigate({ conversation, panel: `thread-${root}` });
}

/** Returns the root of the thread that a panel shows. */
export function parseThread(panel: Panel): bigint | undefined {
  return panel.startsWith("thread-") ? BigInt(panel.slice("thread-".length)) : undefined;
}

export function formatFragment({ conversation, panel, room }: Route): string {
  return room ? `#/room/${room}` : `#/${[conversation, panel].filter(Boolean).join("/")}`;
}

/** Tells whether a side panel leaves the conversation visible. The style sheet has the same width. */
export function hasRoomForPanel(): boolean {
  return matchMedia("(width >= 70rem)").matches;
}

/** Makes the address that of the route. An entry's state lists the app's entries before it. */
function updateHistory(): void {
  const [shown, wanted] = [parseFragment(location.hash), route.peek()];
  const fragment = formatFragment(wanted);
  const earlier = Array.isArray(history.state) ? (history.state as string[]) : [];
  if (fragment === formatFragment(shown)) return;
  if (earlier.includes(fragment)) {
    isReturning = true;
    history.go(earlier.indexOf(fragment) - earlier.length);
  } else if (measureDepth(wanted) > measureDepth(shown)) {
    history.pushState([...earlier, formatFragment(shown)], "", fragment);
  } else if (measureDepth(wanted) <= measureDepth(parseFragment(earlier.at(-1) ?? "")) && earlier.length > 0) {
    // The entry before this one is no further out than the route, so it is replaced as well.
    isReturning = true;
    history.back();
  } else {
    history.replaceState(earlier, "", fragment);
  }
}

function measureDepth({ conversation, panel, room }: Route): number {
  return [conversation ?? room, panel].filter(Boolean).length;
}

function parseFragment(fragment: string): Route {
  const [, conversation, panel] =
    /^#\/([0-9a-f]{32})(?:\/(details|search|thread-[1-9]\d{0,15}))?$/.exec(fragment) ?? [];
  return { conversation, panel: panel as Panel | undefined, room: /^#\/room\/([0-9a-f]{32})$/.exec(fragment)?.[1] };
}
