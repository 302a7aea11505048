// Searches one conversation's whole history. The server has no index, so this reads the history page by page.

import { isMessage, type proto, type Session } from "skein-client";
import { containsText } from "../text/matches.ts";
import { readSearchText } from "./records.ts";

const PAGE_RECORDS = 500;
export const MATCHES_MAX = 200;
/** A search starts once the user has stopped typing for this long. */
export const SEARCH_DELAY_MS = 200;

export interface SearchProgress {
  /** Newest first, at most `MATCHES_MAX`. */
  matches: proto.Record[];
  searchedMessages: number;
  /** Where the search continues; 0 before the first page, and undefined once it is complete. */
  nextSeq?: bigint;
}

export const SEARCH_START: SearchProgress = { matches: [], searchedMessages: 0, nextSeq: 0n };

export async function searchNextPage(
  session: Session,
  conversation: Uint8Array,
  query: string,
  progress: SearchProgress,
): Promise<SearchProgress> {
  const request = { conversation, fromSeq: progress.nextSeq, newestFirst: true, limit: PAGE_RECORDS };
  const { records, nextFromSeq } = await session.call("message.history", request);
  const messages = records.filter((record) => isMessage(record) && !record.removed);
  const found = messages.filter((message) => containsText(readSearchText(message), query));
  const matches = [...progress.matches, ...found].slice(0, MATCHES_MAX);
  return {
    matches,
    searchedMessages: progress.searchedMessages + messages.length,
    nextSeq: nextFromSeq === 0n || matches.length === MATCHES_MAX ? undefined : nextFromSeq,
  };
}
