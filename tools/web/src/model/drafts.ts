// What the user has begun to write in each conversation and thread. It stays on this device, and all its tabs show the same.
//
// The SDK keeps the keys under `app/draft/` when the server ends a session. They therefore hold no one else's text.

import { toHex, type RecordRange, type Session, type Store } from "skein-client";
import { Cache } from "skein-client/view";
import { under } from "./draft-files.ts";

/** The texts of edits that the server has not accepted yet, by conversation and `seqId`. */
const EDITS = "app/draft/edit";
const editKey = (id: string, seqId: bigint) => `${EDITS}/${id}/${String(seqId).padStart(20, "0")}`;

/** A conversation's draft is named by its id, and that of a thread by this. */
export function nameThreadDraft(conversation: string, root: bigint): string {
  return `${conversation}.${root}`;
}

/** The message that the composer replies to or edits. One that is still queued has no `seqId`. */
export type Subject =
  | { action: "reply"; seqId: bigint; sender: bigint }
  | { action: "edit"; seqId?: bigint; clientMsgId?: string; text: string };

export class Drafts {
  private readonly texts: Cache<string>;
  private readonly subjects: Cache<Subject | null>;
  /** The newest edit of each message that this tab is sending, by its key. */
  private readonly sentEdits = new Map<string, object>();
  private tabs?: BroadcastChannel;

  constructor(
    private readonly session: Session,
    private readonly store: Store,
  ) {
    this.texts = new Cache(store, "draft");
    this.subjects = new Cache(store, "draft/subject");
    this.tabs = store.channel === undefined ? undefined : new BroadcastChannel(`${store.channel}/drafts`);
    this.tabs?.addEventListener("message", ({ data: id }: MessageEvent<string>) => {
      Promise.all([this.texts.reload(id), this.subjects.reload(id)]).catch(console.debug);
    });
    const drop = (range: RecordRange) =>
      void this.listIds(toHex(range.conversation))
        .then((ids) => Promise.all(ids.map((id) => this.dropSubject(id, range))))
        .catch(console.debug);
    const dropAt = (conversation: Uint8Array, seqId: bigint) => drop({ conversation, fromSeq: seqId, toSeq: seqId });
    session.on("record", ({ conversation, recalled }) => recalled && dropAt(conversation, recalled.seqId));
    session.on("update", ({ conversation, seqId, removed }) => removed && dropAt(conversation, seqId));
    session.on("remove", drop);
    session.on("status", ({ state }) => state === "closed" && this.close());
  }

  text(id: string): string {
    return this.texts.get(id) ?? "";
  }

  subject(id: string): Subject | undefined {
    return this.subjects.get(id) ?? undefined;
  }

  async setText(id: string, text: string): Promise<void> {
    await this.texts.set(id, text);
    this.tabs?.postMessage(id);
  }

  async setSubject(id: string, subject: Subject | undefined): Promise<void> {
    await this.subjects.set(id, subject ?? null);
    this.tabs?.postMessage(id);
  }

  async clear(id: string): Promise<void> {
    await Promise.all([this.setText(id, ""), this.setSubject(id, undefined)]);
  }

  /** Deletes the drafts of a conversation and its threads, and the edits that wait to return to them. */
  async delete(conversation: string): Promise<void> {
    for (const id of await this.listIds(conversation)) {
      await this.store.transaction("readwrite", (transaction) => transaction.delete(under(`${EDITS}/${id}`)));
      await this.clear(id);
    }
  }

  /** Frees the composer, and keeps its edit in the store until `send` has succeeded. After a failure, it returns there. */
  async submitEdit(id: string, edit: { seqId: bigint; text: string }, send: () => Promise<void>): Promise<void> {
    const key = editKey(id, edit.seqId);
    const bytes = new TextEncoder().encode(edit.text);
    this.sentEdits.set(key, edit);
    const keeping = this.store.transaction("readwrite", (transaction) => transaction.put(key, bytes));
    try {
      await Promise.all([keeping, this.setSubject(id, undefined)]);
    } catch (error) {
      this.sentEdits.delete(key);
      await this.setSubject(id, this.subject(id) ?? { action: "edit", ...edit }).catch(console.debug);
      throw error;
    }
    try {
      await send();
      if (this.sentEdits.get(key) === edit) await this.store.transaction("readwrite", (writer) => writer.delete(key));
    } finally {
      if (this.sentEdits.get(key) === edit) this.sentEdits.delete(key);
      await this.recoverEdit(id);
    }
  }

  /** Moves an edit that the server has not accepted back into the composer, unless that has another subject. */
  async recoverEdit(id: string): Promise<void> {
    const stored = await this.store.transaction("readonly", (reader) => reader.scan(under(`${EDITS}/${id}`)));
    const [key, bytes] = stored.find(([key]) => !this.sentEdits.has(key)) ?? [];
    if (key === undefined) return;
    await this.subjects.reload(id);
    if (this.subject(id) || this.sentEdits.has(key) || this.session.status.state === "closed") return;
    const seqId = BigInt(key.slice(key.lastIndexOf("/") + 1));
    await Promise.all([
      this.setSubject(id, { action: "edit", seqId, text: new TextDecoder().decode(bytes) }),
      this.store.transaction("readwrite", (transaction) => transaction.delete(key)),
    ]);
  }

  private close(): void {
    this.tabs?.close();
    this.tabs = undefined;
  }

  /** Names the draft of a conversation, and the stored ones of its threads. */
  private async listIds(conversation: string): Promise<string[]> {
    // "/" is the character after ".".
    const ranges = ["app/draft", "app/draft/subject", EDITS].map((prefix) => ({
      from: `${prefix}/${conversation}.`,
      to: `${prefix}/${conversation}/`,
    }));
    const found = await this.store.transaction("readonly", (reader) =>
      Promise.all(ranges.map((range) => reader.scan(range))),
    );
    const ids = found.flat().flatMap(([key]) => key.split("/").filter((part) => part.startsWith(conversation)));
    return [...new Set([conversation, ...ids])];
  }

  /** A reply would otherwise quote a message that is gone, and an edit would keep its text. */
  private async dropSubject(id: string, { fromSeq, toSeq }: RecordRange): Promise<void> {
    const edits = { from: editKey(id, fromSeq), to: editKey(id, toSeq + 1n) };
    if ((await this.store.transaction("readonly", (reader) => reader.scan(edits, { limit: 1 }))).length > 0)
      await this.store.transaction("readwrite", (writer) => writer.delete(edits));
    if (this.subjects.get(id) === undefined) await this.subjects.reload(id);
    const seqId = this.subject(id)?.seqId ?? -1n;
    if (fromSeq <= seqId && seqId <= toSeq) await this.setSubject(id, undefined);
  }
}

/** Returns what the user has typed, from the entries under `app/draft/`: drafts, edits and the captions of files. */
export function listDraftTexts(entries: ReadonlyMap<string, Uint8Array>): string[] {
  return [...entries].flatMap(([key, bytes]) => {
    if (key.startsWith("app/draft/bytes/")) return [];
    const stored = new TextDecoder().decode(bytes);
    if (key.startsWith(EDITS)) return stored;
    const draft = JSON.parse(stored) as string | { text?: string; caption?: string } | null;
    return (typeof draft === "string" ? draft : (draft?.text ?? draft?.caption)) || [];
  });
}
