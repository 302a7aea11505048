// Keyboard conventions that several components share.

/**
 * Tells whether a key press belongs to an input method, as when Enter confirms a Chinese word. Safari ends the
 * composition before it reports that Enter, and marks it only with key code 229.
 */
export function isComposing(event: KeyboardEvent): boolean {
  return event.isComposing || event.keyCode === 229;
}

/** Moves the focus among the elements that match `selector` inside the event's current target, by arrow keys. */
export function moveFocus(event: KeyboardEvent, selector: string, columns = 1): void {
  const items = [...(event.currentTarget as HTMLElement).querySelectorAll<HTMLElement>(selector)];
  const current = items.findIndex((item) => item.contains(document.activeElement));
  const targets: Record<string, number> = {
    ArrowUp: current - columns,
    ArrowLeft: current - 1,
    ArrowDown: current + columns,
    ArrowRight: current + 1,
    Home: 0,
    End: items.length - 1,
  };
  const target = targets[event.key];
  if (target === undefined || event.altKey) return;
  event.preventDefault();
  items.at(target % items.length)?.focus();
}

/** Tells whether the user types on a screen, where Enter starts a new line and focusing a field opens the keyboard. */
export function usesTouch(): boolean {
  return matchMedia("(pointer: coarse)").matches;
}
