// Recordings and chosen files that are not in the offline queue yet. Like other drafts, they outlast a reload and the
// end of a session.
//
//     app/draft/files/CONVERSATION/KIND/ID    a `Summary`, as JSON
//     app/draft/bytes/ID/FILE/PART            a piece of one of its files
//
// Invariants: one tab at a time holds a draft, so it is sent once. Only a new draft is written without its summary in
// the store, so a sign-out deletes it for good.

import { toHex, type KeyRange, type Session, type Store, type Transaction } from "skein-client";
import type { Description } from "./descriptions.ts";

/** For all conversations together. A draft that does not fit stays in memory. */
const BYTES_MAX = 64 << 20;
const SUMMARIES = "app/draft/files";
const BYTES = "app/draft/bytes";

type Kind = "recording" | "chosen";

export interface Details extends Description {
  caption?: string;
}

interface Summary extends Details {
  files: { name: string; type: string }[];
  size: number;
}

export interface Recovered {
  draft: FileDraft;
  files: File[];
  details: Details;
}

export class DraftFiles {
  private readonly held = new Map<string, FileDraft>();

  constructor(
    session: Session,
    private readonly store: Store,
  ) {
    session.on("status", ({ state }) => state === "closed" && this.held.forEach((draft) => draft.release()));
  }

  /** Whether closing the page would lose something. */
  get hasUnsaved(): boolean {
    // A store without a channel is in memory.
    return [...this.held.values()].some((draft) => !draft.isSaved || this.store.channel === undefined);
  }

  create(conversation: string, kind: Kind): FileDraft {
    const key = `${SUMMARIES}/${conversation}/${kind}/${toHex(crypto.getRandomValues(new Uint8Array(8)))}`;
    return this.hold(key, lock(key), true);
  }

  /** Takes over a draft that an earlier page has left. It waits while another tab holds that. */
  async recover(conversation: string, kind: Kind, signal: AbortSignal): Promise<Recovered | undefined> {
    const range = under(`${SUMMARIES}/${conversation}/${kind}`);
    const stored = await this.store.transaction("readonly", (transaction) => transaction.scan(range));
    const key = stored.find(([key]) => !this.held.has(key))?.[0];
    if (key === undefined) return undefined;
    const draft = this.hold(key, Promise.resolve(await lock(key, signal)), false);
    const found = await this.store.transaction("readonly", (reader) => readDraft(reader, key)).catch(console.debug);
    if (found && !signal.aborted) return { draft, ...found };
    draft.release();
    return undefined;
  }

  /** Deletes all drafts of a conversation and its threads, whichever tab holds them. */
  async delete(conversation: string): Promise<void> {
    const range = { from: `${SUMMARIES}/${conversation}`, to: `${SUMMARIES}/${conversation}~` };
    await Promise.all([...this.held].flatMap(([key, draft]) => (key.startsWith(range.from) ? draft.discard() : [])));
    await this.store.transaction("readwrite", async (transaction) => {
      for (const [key] of await transaction.scan(range)) deleteDraft(transaction, key);
    });
  }

  private hold(key: string, locked: Promise<() => void>, isNew: boolean): FileDraft {
    const draft = new FileDraft(this.store, key, locked, isNew, () => this.held.delete(key));
    this.held.set(key, draft);
    return draft;
  }
}

/** Its changes are stored in order. One that fails leaves `isSaved` false, and the files are then only in memory. */
export class FileDraft {
  isSaved: boolean;
  private isReleased = false;
  private changes: Promise<unknown>;
  private parts = 0;

  constructor(
    private readonly store: Store,
    private readonly key: string,
    private readonly locked: Promise<() => void>,
    private isNew: boolean,
    private readonly onRelease: () => void,
  ) {
    this.changes = locked;
    this.isSaved = !isNew;
  }

  /** Stores whole files, in place of any pieces. */
  save(files: File[], details: Details): void {
    const size = files.reduce((sum, file) => sum + file.size, 0);
    if (size > BYTES_MAX) return;
    this.change(async () => {
      const contents = await Promise.all(files.map(readAll));
      const summary = { ...details, files: files.map(({ name, type }) => ({ name, type })), size };
      this.isSaved = await this.write(
        () => summary,
        (transaction) => {
          transaction.delete(under(bytesPrefix(this.key)));
          contents.forEach((bytes, file) => transaction.put(partKey(this.key, file, 0), bytes));
        },
      );
    });
  }

  /** Adds a piece to a recording that still runs. After a gap, later pieces would be of no use. */
  append(index: number, piece: Blob, details: Details): void {
    this.change(async () => {
      if (index !== this.parts) return;
      const bytes = await readAll(piece);
      const isStored = await this.write(
        (old) => ({
          ...details,
          files: old?.files ?? [{ name: "", type: piece.type }],
          size: (old?.size ?? 0) + piece.size,
        }),
        (transaction) => transaction.put(partKey(this.key, 0, index), bytes),
      );
      if (isStored) this.parts++;
    });
  }

  setCaption(caption: string): void {
    this.change(() => this.write((old) => old && { ...old, caption }));
  }

  /** Deletes it, because it was sent or is not wanted. Does nothing once the session has ended. */
  async discard(): Promise<void> {
    this.change(async () => {
      await this.store.transaction("readwrite", (transaction) => deleteDraft(transaction, this.key));
      this.release();
    });
    await this.changes;
    this.release();
  }

  /** Leaves it in the store, for another page. */
  release(): void {
    if (this.isReleased) return;
    this.isReleased = true;
    this.onRelease();
    void this.locked.then((unlock) => unlock());
  }

  private change(run: () => Promise<unknown>): void {
    this.changes = this.changes.then(() => (this.isReleased ? undefined : run())).catch(console.debug);
  }

  /** Returns false if there is no room, or the draft is gone. */
  private async write(
    summarize: (old?: Summary) => Summary | undefined,
    putBytes?: (transaction: Transaction) => void,
  ): Promise<boolean> {
    if (this.isReleased) return false;
    const isWritten = await this.store.transaction("readwrite", async (transaction) => {
      const all = new Map((await transaction.scan(under(SUMMARIES))).map(([key, json]) => [key, decode(json)]));
      const summary = summarize(all.get(this.key));
      if (!summary || !(all.delete(this.key) || this.isNew)) return false;
      if ([...all.values()].reduce((sum, { size }) => sum + size, summary.size) > BYTES_MAX) return false;
      transaction.put(this.key, new TextEncoder().encode(JSON.stringify(summary)));
      putBytes?.(transaction);
      return true;
    });
    if (isWritten) this.isNew = false;
    return isWritten;
  }
}

export function under(prefix: string): KeyRange {
  // "0" is the character after "/".
  return { from: `${prefix}/`, to: `${prefix}0` };
}

function deleteDraft(transaction: Transaction, key: string): void {
  transaction.delete(key);
  transaction.delete(under(bytesPrefix(key)));
}

async function readDraft(transaction: Transaction, key: string): Promise<Omit<Recovered, "draft"> | undefined> {
  const json = await transaction.get(key);
  if (!json) return undefined;
  const { files, caption, durationMs, waveform } = decode(json);
  const readFile = async ({ name, type }: Summary["files"][0], file: number) => {
    const parts = await transaction.scan(under(`${bytesPrefix(key)}/${file}`));
    const pieces = parts.map(([, bytes]) => bytes.slice());
    return new File(pieces, name, { type });
  };
  return { files: await Promise.all(files.map(readFile)), details: { caption, durationMs, waveform } };
}

/** Resolves with a function that unlocks. Browsers have locks only on HTTPS and loopback addresses. */
function lock(name: string, signal?: AbortSignal): Promise<() => void> {
  return new Promise((resolve, reject) => {
    const goWithout = () => resolve(() => undefined);
    if (!isSecureContext) return goWithout();
    const hold = () => new Promise<void>((unlock) => resolve(unlock));
    navigator.locks.request(name, { signal }, hold).catch(signal ? reject : goWithout);
  });
}

const bytesPrefix = (key: string) => BYTES + key.slice(key.lastIndexOf("/"));
const partKey = (key: string, file: number, part: number) =>
  `${bytesPrefix(key)}/${file}/${String(part).padStart(6, "0")}`;
const decode = (json: Uint8Array) => JSON.parse(new TextDecoder().decode(json)) as Summary;
const readAll = async (blob: Blob) => new Uint8Array(await blob.arrayBuffer());
