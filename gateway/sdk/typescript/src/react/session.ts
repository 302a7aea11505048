// The component that owns a session, and the hook that returns it.
//
// Invariants: no render shows the session of props that have since changed. A session is closed before the next opens.

import { type ReactNode, createContext, createElement, useContext, useEffect, useMemo, useRef, useState } from "react";
import { type SkeinError, toSkeinError } from "../error.js";
import { type CancelSignal, Canceller } from "../platform/cancel.js";
import type { Status } from "../session/events.js";
import type { SessionOptions } from "../session/options.js";
import { Session } from "../session/session.js";
import type { TokensInit } from "../session/tokens.js";
import { IndexedDbStore } from "../store/indexeddb.js";
import { MemoryStore } from "../store/memory.js";
import type { Store } from "../store/store.js";
import { backoffMs, sleep } from "../timing.js";
import { socketUrl } from "../url.js";
import { SessionView, type ViewOptions } from "../view/index.js";
import { useTracked } from "./tracked.js";

export interface ProviderOptions extends Omit<SessionOptions, "store">, ViewOptions {
  /** Default: an IndexedDB database for the first address in `url`. It is read when a session opens. */
  store?: Store | undefined;
  children?: ReactNode;
}

export interface SessionState {
  /** Undefined until the store has been opened. */
  session: Session | undefined;
  /** The signals behind the hooks, for `useTracked`. */
  view: SessionView | undefined;
  /** A session that could not be opened is `offline` if it will be tried again, and otherwise `closed`. */
  status: Status;
  /** Like the state `offline`, but steady during attempts to reconnect. */
  offline: boolean;
}

interface Opened {
  view?: SessionView;
  /** The status while there is no view. */
  status: Status;
}

const OPENING: Opened = { status: { state: "connecting" } };
const Context = createContext<Opened | undefined>(undefined);
/** The default stores by name. Each server has its own, so that none gets the tokens or the queue of another. */
const defaultStores = new Map<string, Store>();

/** Keeps a session open for the hooks below it. A change of `url` or of the user opens another. */
export function SkeinProvider({ children, ...options }: ProviderOptions): ReactNode {
  const identity = useMemo(() => ({}), [String(options.url), identifyUser(options)]);
  const [result, setResult] = useState<{ identity: object; opened: Opened }>();
  const latest = useRef(options);
  const previousClosed = useRef<Promise<unknown>>(Promise.resolve());
  useEffect(() => void (latest.current = options));
  useEffect(() => {
    const unwanted = new Canceller();
    const report = (opened: Opened) => setResult({ identity, opened });
    const opening = previousClosed.current.then(() => keepOpening(latest, unwanted, report));
    return () => {
      unwanted.abort();
      previousClosed.current = opening.then((session) => session?.close()).catch(() => undefined);
    };
  }, [identity]);
  return createElement(Context.Provider, { value: result?.identity === identity ? result.opened : OPENING }, children);
}

export function useSession(): SessionState {
  const opened = useOpened();
  const { view } = opened;
  return useTracked(() => {
    const status = view?.status.value ?? opened.status;
    return { session: view?.session, view, status, offline: view?.offline.value ?? status.state === "offline" };
  }, [opened]);
}

/** A guest needs no provider, and never gets a session. */
export function useOpened(isGuest = false): Opened {
  const opened = useContext(Context);
  if (isGuest) return OPENING;
  if (!opened) throw new Error("the hooks of skein-client/react must be used inside a <SkeinProvider>");
  return opened;
}

/** Whether what the session has received must leave the page. One that was displaced or lost its store is still signed in. */
export function hasEnded({ status: { value: status } }: SessionView): boolean {
  return status.state === "closed" && status.error?.code !== "limit_reached" && status.error?.code !== "store_failed";
}

/** Renewed tokens of the same user are no reason to open another session. `Session.open` reports props of a wrong type. */
function identifyUser(options: ProviderOptions): string {
  type Owned = { user?: unknown };
  const { user, tokens } = options as {
    user?: { id?: unknown; name?: unknown };
    tokens?: Owned & { tokens?: Owned[] };
  };
  return [(tokens?.tokens?.[0] ?? tokens)?.user, user?.id ?? `name ${String(user?.name)}`].map(String).join(" ");
}

/** Reports each attempt until a session is open, has failed for good, or is unwanted. Returns the session to close. */
async function keepOpening(
  latest: { current: ProviderOptions },
  unwanted: CancelSignal,
  report: (opened: Opened) => void,
): Promise<Session | undefined> {
  for (let failures = 0; !unwanted.aborted; failures++) {
    const opened = await open(latest).then(
      (view): Opened => ({ ...OPENING, view }),
      (cause: unknown): Opened => ({ status: describeFailure(toSkeinError(cause, "closed"), failures) }),
    );
    if (!(unwanted.aborted as boolean)) report(opened);
    if (opened.status.state !== "offline") return opened.view?.session;
    await sleep(opened.status.retryInMs, unwanted);
  }
  return undefined;
}

function describeFailure(error: SkeinError, failures: number): Status {
  if (!error.temporary) return { state: "closed", error };
  return { state: "offline", error, retryInMs: Math.max(error.retryAfterMs, backoffMs(failures, Math.random())) };
}

/** The session calls the newest `fetchTokens`, because an inline function may close over state that changes. */
async function open(latest: { current: ProviderOptions }): Promise<SessionView> {
  const { labels, fetchTokens, ...options } = latest.current;
  const store = options.store ?? (await openDefaultStore(options.url));
  const fetchNewest = fetchTokens && (() => askForTokens(latest.current.fetchTokens ?? fetchTokens));
  const session = await Session.open({ ...options, store, fetchTokens: fetchNewest });
  try {
    const view = new SessionView(session, store, { labels });
    await view.load();
    return view;
  } catch (error) {
    await session.close();
    throw error;
  }
}

/** As in an open session, a failure of the app's backend is temporary. */
async function askForTokens(fetchTokens: () => Promise<TokensInit>): Promise<TokensInit> {
  try {
    return await fetchTokens();
  } catch (cause) {
    throw toSkeinError(cause, "disconnected");
  }
}

/** A browser that refuses IndexedDB, as in a frame of another site, can still chat until the page closes. */
async function openDefaultStore(url: SessionOptions["url"]): Promise<Store> {
  const name = `skein-react ${socketUrl([url].flat()[0] as string)}`;
  const store = defaultStores.get(name) ?? (await IndexedDbStore.open(name).catch(() => new MemoryStore()));
  defaultStores.set(name, store);
  return store;
}
