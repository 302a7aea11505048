// One search for messages: on the server or, if the server cannot answer, among the messages on this device.
// The server cannot search encrypted conversations, so their hits always come from the device.
//
// Invariants: results that may be incomplete say so. A hit never shows a text that has been edited or removed since.

import { effect, signal } from "@preact/signals";
import {
  applyChange,
  createMatcher,
  textOf,
  toHex,
  type proto,
  type RecordRange,
  type SearchHit,
  type Session,
} from "skein-client";
import { isShown, readText, scheduleExpiry } from "skein-client/view";
import { hasCode } from "../errors.ts";

/** A search starts once the user has stopped typing for this long. */
const START_DELAY_MS = 250;
const PAGE_HITS = 20;
/** Without an index, the server scans a part of the history for each request, and typing starts many searches. */
const UNASKED_REQUESTS_MAX = 2;
/** For each encrypted conversation, in a search of all. */
const ENCRYPTED_HITS_MAX = 200;

export type Hit = Pick<SearchHit, "record" | "text" | "ranges">;

/** A reason to search only this device. */
export type Fallback = "offline" | "noIndex" | "failed" | "encrypted";

export interface SearchState {
  /** Newest first. */
  hits: Hit[];
  running: boolean;
  hasMore: boolean;
  /** Whether the server has named a shard that it could not search. */
  incomplete: boolean;
  fallback?: Fallback;
  error?: unknown;
}

export class MessageSearch {
  readonly state = signal<SearchState>({ hits: [], running: true, hasMore: false, incomplete: false });
  private after?: Uint8Array;
  /** The hits in encrypted conversations that are older than the server's so far. */
  private encryptedHits?: Hit[];
  /** The changes that arrived during a request, which its page may lack. */
  private missed: ((hits: Hit[]) => Hit[])[] = [];
  private stopped = false;

  constructor(
    private readonly session: Session,
    private readonly query: string,
    private readonly conversation: Uint8Array | undefined,
    offline: boolean,
    private readonly encrypted: Uint8Array[],
  ) {
    if (conversation && session.encryption.encryptedFrom(conversation)) this.update({ fallback: "encrypted" });
    else if (offline) this.update({ fallback: "offline" });
  }

  /** Returns a function that stops the search. */
  start(): () => void {
    const { session } = this;
    const timer = setTimeout(() => void this.load(UNASKED_REQUESTS_MAX), START_DELAY_MS);
    const removeExpired = () => this.change((hits) => hits.filter(({ record }) => isShown(record, session.now())));
    const unsubscribers = [
      session.on("record", (record) => this.applyRecord(record)),
      session.on("remove", (range) => this.change((hits) => hits.filter((hit) => !isInRange(hit, range)))),
      session.on("redacted", (notice) => this.change((hits) => hits.filter((hit) => !isRedacted(hit, notice)))),
      effect(() =>
        scheduleExpiry(
          this.state.value.hits.map((hit) => hit.record),
          session.now(),
          removeExpired,
        ),
      ),
    ];
    return () => {
      this.stopped = true;
      clearTimeout(timer);
      for (const unsubscribe of unsubscribers) unsubscribe();
    };
  }

  /** Goes on until there is another page of hits, or the history ends. */
  loadMore(): void {
    if (!this.state.peek().running) void this.load(Infinity);
  }

  private async load(requestsMax: number): Promise<void> {
    const wanted = this.state.peek().hits.length + PAGE_HITS;
    this.update({ running: true });
    try {
      if (!this.state.peek().fallback)
        await this.searchServer(wanted, requestsMax).catch((error: unknown) => this.fallBack(error));
      if (this.state.peek().fallback && !this.stopped) await this.searchDevice(wanted);
    } catch (error) {
      this.update({ error });
    }
    this.update({ running: false });
  }

  private async searchServer(wanted: number, requestsMax: number): Promise<void> {
    const { session, query, conversation } = this;
    for (let requests = 0; requests < requestsMax && !this.stopped; requests++) {
      const page = await session.searchServer(query, { conversation, limit: PAGE_HITS, after: this.after });
      this.encryptedHits ??= await this.searchEncrypted();
      const found = this.mergeEncrypted(page.hits, page.nextAfter !== undefined);
      const hits = [...this.state.peek().hits, ...this.applyMissed(found)];
      this.after = page.nextAfter;
      this.update({ hits, hasMore: this.after !== undefined, error: undefined });
      if (page.missingSlots.length > 0) this.update({ incomplete: true });
      if (!this.after || hits.length >= wanted) return;
    }
  }

  private async searchEncrypted(): Promise<Hit[]> {
    const { session, query } = this;
    const search = async (conversation: Uint8Array) =>
      (await session.search(query, { conversation, limit: ENCRYPTED_HITS_MAX })).filter(
        ({ seqId }) => seqId >= (session.encryption.encryptedFrom(conversation) ?? 0n),
      );
    const found = this.conversation ? [] : await Promise.all(this.encrypted.map(search));
    return found.flat().map((record) => markMatches(record, query));
  }

  /** Adds the encrypted hits that belong in the server's page. */
  private mergeEncrypted(page: Hit[], hasMore: boolean): Hit[] {
    const oldestMs = hasMore ? (page.at(-1)?.record.sentAtMs ?? Infinity) : 0n;
    const due = this.encryptedHits?.filter(({ record }) => record.sentAtMs >= oldestMs) ?? [];
    this.encryptedHits = this.encryptedHits?.filter(({ record }) => record.sentAtMs < oldestMs);
    return due.length === 0 ? page : [...page, ...due].sort((a, b) => Number(b.record.sentAtMs - a.record.sentAtMs));
  }

  /** Turns to this device, unless the server has already returned a page. */
  private fallBack(error: unknown): void {
    if (this.after) this.update({ error });
    else if (!this.conversation && hasCode(error, "not_allowed")) this.update({ fallback: "noIndex" });
    else this.update({ fallback: "failed", error });
  }

  private async searchDevice(wanted: number): Promise<void> {
    const records = await this.session.search(this.query, { conversation: this.conversation, limit: wanted + 1 });
    const hits = records.slice(0, wanted).map((record) => markMatches(record, this.query));
    this.update({ hits: this.applyMissed(hits), hasMore: records.length > wanted });
  }

  /** Drops a recalled hit. An edited one stays if it still matches. */
  private applyRecord(change: proto.Record): void {
    const seqId = (change.edited ?? change.recalled)?.seqId;
    if (seqId === undefined) return;
    const apply = (hit: Hit) => {
      if (!isInRange(hit, { conversation: change.conversation, fromSeq: seqId, toSeq: seqId })) return hit;
      const changed = markMatches(applyChange(hit.record, change, this.session.user.id), this.query);
      return changed.ranges.length > 0 ? changed : [];
    };
    this.change((hits) => hits.flatMap(apply));
  }

  private change(change: (hits: Hit[]) => Hit[]): void {
    const { hits, running } = this.state.peek();
    if (running) this.missed.push(change);
    this.encryptedHits &&= change(this.encryptedHits);
    this.update({ hits: change(hits) });
  }

  private applyMissed(hits: Hit[]): Hit[] {
    return this.missed.splice(0).reduce((changed, change) => change(changed), hits);
  }

  private update(fields: Partial<SearchState>): void {
    this.state.value = { ...this.state.peek(), ...fields };
  }
}

/** Finds the query in a message's text or caption, or else in its preview, which has the name of a file. */
function markMatches(record: proto.Record, query: string): Hit {
  const [text, preview] = [readText(record), textOf(record)];
  const [inText = [], inPreview = []] = createMatcher(query)(text, preview) ?? [];
  return inText.length > 0 ? { record, text, ranges: inText } : { record, text: preview, ranges: inPreview };
}

function isRedacted({ record }: Hit, { conversation, user }: proto.Redacted): boolean {
  return user !== 0n && record.sender === user && toHex(record.conversation) === toHex(conversation);
}

function isInRange({ record }: Hit, { conversation, fromSeq, toSeq }: RecordRange): boolean {
  return fromSeq <= record.seqId && record.seqId <= toSeq && toHex(record.conversation) === toHex(conversation);
}
