// The pictures that this device keeps, so that a reload does not download them again and they can be seen offline.
//
// Invariant: a picture is kept only while its message is in the SDK's store. It therefore goes with a recall, an expiry,
// a cleared chat and a sign-out.

import { fromHex, toHex, type Session, type Store, type Transaction } from "skein-client";

const PICTURES_MAX = 300;
const BYTES_MAX = 50_000_000;
const BYTES_PREFIX = "app/picture/";
const ENTRY_PREFIX = "app/picture-entry/";

/** The message that attaches a file. */
export interface Origin {
  conversation: Uint8Array;
  seqId: bigint;
}

/** Stored as JSON, apart from the bytes, so that listing the pictures is cheap. */
interface Entry {
  media: string;
  conversation: string;
  seqId: string;
  size: number;
  savedAtMs: number;
}

export class SavedPictures {
  constructor(
    private readonly session: Session,
    private readonly store: Store,
  ) {
    const prune = (conversation?: Uint8Array) => void this.prune(conversation).catch(console.debug);
    session.on("update", ({ conversation, removed }) => removed && prune(conversation));
    session.on("remove", ({ conversation }) => prune(conversation));
    session.on("status", ({ state }) => state === "online" && prune());
  }

  async read(media: bigint): Promise<Blob | undefined> {
    const bytes = await this.store.transaction("readonly", (transaction) => transaction.get(BYTES_PREFIX + media));
    return bytes && new Blob([bytes.slice()]);
  }

  /** Keeps a picture, in place of the oldest ones if there is no room. */
  async save(media: bigint, { conversation, seqId }: Origin, picture: Blob): Promise<void> {
    const bytes = new Uint8Array(await picture.arrayBuffer());
    const names = { media: String(media), conversation: toHex(conversation), seqId: String(seqId) };
    const entry: Entry = { ...names, size: bytes.length, savedAtMs: Date.now() };
    if (!(await this.hasMessage(entry))) return;
    await this.store.transaction("readwrite", async (transaction) => {
      let total = entry.size;
      for (const [index, older] of (await listEntries(transaction)).entries()) {
        total += older.size;
        if (total > BYTES_MAX || index + 1 >= PICTURES_MAX) deleteEntry(transaction, older);
      }
      transaction.put(BYTES_PREFIX + media, bytes);
      transaction.put(ENTRY_PREFIX + media, new TextEncoder().encode(JSON.stringify(entry)));
    });
  }

  private async prune(conversation?: Uint8Array): Promise<void> {
    for (const entry of await this.store.transaction("readonly", listEntries)) {
      if ((conversation && toHex(conversation) !== entry.conversation) || (await this.hasMessage(entry))) continue;
      await this.store.transaction("readwrite", (transaction) => deleteEntry(transaction, entry));
    }
  }

  private async hasMessage(entry: Entry): Promise<boolean> {
    const query = { before: BigInt(entry.seqId) + 1n, limit: 1, storedOnly: true };
    const [record] = (await this.session.history(fromHex(entry.conversation), query)).records;
    return record?.seqId === BigInt(entry.seqId) && !record.removed;
  }
}

/** Lists the newest first. */
async function listEntries(transaction: Transaction): Promise<Entry[]> {
  const stored = await transaction.scan({ from: ENTRY_PREFIX, to: `${ENTRY_PREFIX}~` });
  const entries = stored.map(([, json]) => JSON.parse(new TextDecoder().decode(json)) as Entry);
  return entries.sort((a, b) => b.savedAtMs - a.savedAtMs);
}

function deleteEntry(transaction: Transaction, { media }: Entry): void {
  transaction.delete(BYTES_PREFIX + media);
  transaction.delete(ENTRY_PREFIX + media);
}
