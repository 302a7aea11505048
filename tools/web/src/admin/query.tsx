// Hooks that load data for a screen. A screen is created anew when its address changes, so they load once per mount.

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { FormError } from "../ui/form.tsx";
import { Spinner } from "../ui/layout.tsx";

interface Query<T> {
  /** The last result. It stays when a later attempt fails. */
  data?: T;
  /** A spinner or an error, if there is reason for one. */
  status: ComponentChildren;
  reload: () => Promise<void>;
}

/** Loads a value, and again `refreshMs` after each attempt if that is given. */
export function useQuery<T>(load: (previous?: T) => Promise<T>, refreshMs?: number): Query<T> {
  const data = useSignal<T>();
  const error = useSignal<unknown>();
  const running = useRef<Promise<void>>(undefined);

  async function attempt() {
    try {
      data.value = await load(data.peek());
      error.value = undefined;
    } catch (cause) {
      error.value = cause;
    }
  }
  const reload = () => (running.current ??= attempt().finally(() => (running.current = undefined)));

  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isMounted = true;
    const poll = () =>
      void reload().then(() => {
        if (refreshMs && isMounted) timer = setTimeout(poll, refreshMs);
      });
    poll();
    return () => {
      isMounted = false;
      clearTimeout(timer);
    };
  }, []);

  const status = error.value !== undefined ? <FormError error={error.value} /> : !data.value && <Spinner />;
  return { data: data.value, status, reload };
}

/** Loads a list a page at a time. `load` gets the previous page. Render `status` after the list. */
export function usePages<Page>(
  load: (previous?: Page) => Promise<Page>,
  hasMore: (page: Page) => boolean,
): { pages?: Page[]; status: ComponentChildren } {
  const { data, status, reload } = useQuery<Page[]>(async (pages = []) => [...pages, await load(pages.at(-1))]);
  const last = data?.at(-1);
  const moreButton = last && hasMore(last) && (
    <button type="button" class="button small" onClick={() => void reload()}>
      Show more
    </button>
  );
  return { pages: data, status: [status, moreButton] };
}
