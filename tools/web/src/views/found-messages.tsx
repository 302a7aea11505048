// The messages that a search finds, in one conversation or in all.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { streamStateOf, toHex } from "skein-client";
import { isGroup } from "skein-client/view";
import { describeError, hasCode } from "../errors.ts";
import { formatRecent } from "../i18n/format.ts";
import { t } from "../i18n/index.ts";
import { MessageSearch, type Fallback, type Hit, type SearchState } from "../model/search.ts";
import { hasRoomForPanel, showMessage } from "../route.ts";
import { Section, Spinner } from "../ui/layout.tsx";
import { Excerpt } from "../ui/text.tsx";
import { UserAvatar } from "./avatar.tsx";
import { useAccount } from "./context.ts";
import { describeSender } from "./describe.ts";

interface Props {
  query: string;
  /** Default: all conversations. It must not change. */
  conversation?: Uint8Array;
  /** Whether the query has also found chats or people. */
  hasOtherResults?: boolean;
}

export function FoundMessages({ query, conversation, hasOtherResults }: Props) {
  const { session, offline, connection, conversations, keys } = useAccount();
  const listEncrypted = () =>
    conversations.list
      .peek()
      .map((row) => row.conversation)
      .filter((id) => keys.isEncrypted(id));
  const [attempt, setAttempt] = useState(0);
  const search = useMemo(
    () => new MessageSearch(session, query, conversation, offline.value, listEncrypted()),
    [query, offline.value, attempt],
  );
  useEffect(() => search.start(), [search]);
  const state = search.state.value;
  const { hits, running, hasMore } = state;
  const { list, status, focusOnArrival } = useResultFocus(state);
  useEffect(() => {
    // The device has caught up, so it may have more messages, and a server that failed may answer now.
    if (connection.value !== undefined && state.fallback) setAttempt(attempt + 1);
  }, [connection.value]);

  function loadMore() {
    focusOnArrival(hits.length);
    search.loadMore();
  }

  function retry() {
    focusOnArrival(0);
    setAttempt(attempt + 1);
  }

  return (
    <Section title={!conversation && hits.length > 0 ? t().messages : undefined}>
      <Notice state={state} retry={retry} />
      <ul ref={list} aria-label={t().messages} hidden={hits.length === 0}>
        {hits.map((hit) => (
          <HitRow
            key={`${toHex(hit.record.conversation)}/${hit.record.seqId}`}
            hit={hit}
            inChat={conversation !== undefined}
          />
        ))}
      </ul>
      <div class="hint">
        <p ref={status} role="status" tabIndex={-1}>
          {running ? <Spinner /> : (hits.length > 0 || !hasOtherResults) && describeProgress(state)}
        </p>
        {!running && hasMore && (
          <button class="button small" onClick={loadMore}>
            {t().searchFurther}
          </button>
        )}
      </div>
    </Section>
  );
}

/** A button disappears while its results load. The focus waits on the status, and then goes to the first new hit. */
function useResultFocus({ hits }: SearchState) {
  const list = useRef<HTMLUListElement>(null);
  const status = useRef<HTMLParagraphElement>(null);
  const firstNew = useRef(0);
  useLayoutEffect(() => {
    if (document.activeElement === status.current) list.current?.querySelectorAll("button")[firstNew.current]?.focus();
  }, [hits]);
  const focusOnArrival = (index: number) => {
    firstNew.current = index;
    status.current?.focus({ preventScroll: true });
  };
  return { list, status, focusOnArrival };
}

/** Says why results may be missing. It stands above them, because the end of a long list is not seen. */
function Notice({ state: { error, fallback, incomplete }, retry }: { state: SearchState; retry: () => void }) {
  const failure = fallback !== undefined && error !== undefined;
  return (
    <div class="search-notice" role="status">
      {failure && <p>{describeFailure(error)}</p>}
      {fallback && <p>{describeFallback(fallback)}</p>}
      {incomplete && <p>{t().searchIncomplete}</p>}
      {(incomplete || (failure && !isTooLong(error))) && (
        <button class="link" onClick={retry}>
          {t().retry}
        </button>
      )}
    </div>
  );
}

/** Opens the conversation at the message. */
function HitRow({ hit: { record, text, ranges }, inChat }: { hit: Hit; inChat: boolean }) {
  const account = useAccount();
  const id = toHex(record.conversation);
  const row = inChat ? undefined : account.conversations.row(id);
  const namesSender = row && (isGroup(row.conversation) || record.sender === account.me);
  const open = () => showMessage(id, record.seqId, inChat && hasRoomForPanel() ? "search" : undefined);
  return (
    <li>
      <button class="row hit" onClick={open}>
        <UserAvatar user={record.sender} size="small" />
        <span class="row-text">
          <span class="row-line">
            <span class="row-title truncate" dir="auto">
              {row ? account.title(row) : account.people.displayName(record.sender, record.conversation)}
            </span>
            <time>{formatRecent(Number(record.sentAtMs))}</time>
          </span>
          <span class="row-note excerpt" dir="auto">
            {namesSender && <bdi>{t().labelled(describeSender(account, record.sender, record.conversation), "")}</bdi>}
            {streamStateOf(record) === "interrupted" && t().interruptedText("")}
            <Excerpt text={text} ranges={ranges} />
          </span>
        </span>
      </button>
    </li>
  );
}

function describeProgress({ hits, hasMore, error, fallback }: SearchState): string {
  if (error !== undefined && !fallback) return describeFailure(error);
  if (hits.length === 0) return hasMore ? t().noResultsYet : t().noResults;
  return hasMore ? t().foundMessagesSoFar(hits.length) : t().foundMessages(hits.length);
}

function describeFallback(fallback: Fallback): string {
  const { searchedOffline, searchedWithoutIndex, searchedDevice, searchedEncrypted: encrypted } = t();
  return { offline: searchedOffline, noIndex: searchedWithoutIndex, failed: searchedDevice, encrypted }[fallback];
}

function describeFailure(error: unknown): string {
  if (isTooLong(error)) return t().searchTooLong;
  return hasCode(error, "rate_limited") ? t().searchRateLimited : describeError(error);
}

function isTooLong(error: unknown): boolean {
  return hasCode(error, "too_long", "too_many");
}
