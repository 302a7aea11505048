// The open screen and its parameters. They live in the address's fragment, such as `#/users?id=7`.

import { signal } from "@preact/signals";

/** The open screen. `visit` counts navigations, and a screen loads its data again when it changes. */
export const route = signal({ ...parseFragment(), visit: 0 });
addEventListener("hashchange", followFragment);

/** Opens a link, or reloads the screen if it is already open. */
export function navigate(link: string): void {
  if (link === location.hash) followFragment();
  else location.hash = link;
}

/** Returns the link to a screen. Empty parameters are left out. */
export function linkTo(screen: string, parameters: Record<string, string> = {}): string {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#/${screen}${query && "?"}${query}`;
}

/** Returns a parameter of the open screen, or an empty string. */
export function readParameter(name: string): string {
  return route.value.parameters.get(name) ?? "";
}

function followFragment(): void {
  route.value = { ...parseFragment(), visit: route.value.visit + 1 };
}

function parseFragment(): { screen: string; parameters: URLSearchParams } {
  const [, screen = "", query] = /^#\/([\w-]*)(?:\?(.*))?$/.exec(location.hash) ?? [];
  return { screen, parameters: new URLSearchParams(query) };
}
