// A store in an SQLite file, for Node. It is the package's entry `skein-client/sqlite`.
//
// Invariants: a transaction is on the disk when it resolves. Deleted values are overwritten, and no journal outlives
// its transaction, so a recalled text is in no file but a damaged one that was set aside before.

import { resolve } from "node:path";
import type { DatabaseSync, StatementSync } from "node:sqlite";
import { checkType } from "../arguments.js";
import { SkeinError } from "../error.js";
import { rebuild } from "../replica/wipe.js";
import { Serial } from "../serial.js";
import { type Row, SqliteFile, decodeKey, encodeKey, isCorruption, isOwnKey } from "./sqlite-file.js";
import type { KeyRange, ScanOptions, Store, Transaction } from "./store.js";

/** Shared by all stores, because SQLite waits for a file's lock by blocking the thread that would release it. */
const transactions = new Serial();

/** Keeps a user's data across restarts. */
export class SqliteStore implements Store {
  #open: { database: DatabaseSync; entries: SqliteTransaction } | undefined;

  private constructor(private readonly file: SqliteFile) {}

  /**
   * Opens the file at `path`, or creates it. Only its owner can read a new file, because it holds the tokens. A damaged
   * file is set aside as `path.damaged`.
   */
  static async open(path: string): Promise<SqliteStore> {
    checkType(path, "string", "`path`");
    const store = new SqliteStore(new SqliteFile(resolve(path)));
    try {
      await transactions
        .run(() => store.#connect())
        .catch(async (error: unknown) => {
          if (!isCorruption(error) || !(await store.file.wasStore())) throw error;
          await rebuild(store);
        });
      return store;
    } catch (cause) {
      await store.close();
      throw new SkeinError("store_failed", `cannot open ${path}: ${(cause as Error).message}`, { cause });
    }
  }

  transaction<T>(mode: "readonly" | "readwrite", body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return transactions.run(async () => {
      if (!this.#open) throw new SkeinError("store_failed", "the store is closed");
      const { database, entries } = this.#open;
      try {
        database.exec(mode === "readwrite" ? "BEGIN IMMEDIATE" : "BEGIN");
        const result = await body(entries);
        database.exec("COMMIT");
        return result;
      } catch (cause) {
        // After some errors, such as a full disk, SQLite has rolled back already.
        if (database.isTransaction) database.exec("ROLLBACK");
        throw isCorruption(cause) ? new SkeinError("store_damaged", (cause as Error).message, { cause }) : cause;
      }
    });
  }

  /** For sessions, which call it when they find the file damaged. */
  setAside(): Promise<void> {
    return transactions.run(async () => {
      this.#disconnect();
      await this.file.replaceDamaged();
      await this.#connect();
    });
  }

  deleteSetAside(): Promise<void> {
    return transactions.run(() => this.file.deleteDamaged());
  }

  /** Closes the file after the transactions that have been started. Close its session first. */
  close(): Promise<void> {
    return transactions.run(() => this.#disconnect());
  }

  async #connect(): Promise<void> {
    const database = await this.file.open();
    this.#open = { database, entries: new SqliteTransaction(database) };
  }

  #disconnect(): void {
    this.#open?.database.close();
    this.#open = undefined;
  }
}

class SqliteTransaction implements Transaction {
  readonly #scans: Record<"forwards" | "backwards", StatementSync>;
  readonly #tables: Record<"entries" | "own", Record<"get" | "put" | "delete", StatementSync>>;

  constructor(database: DatabaseSync) {
    const range = "WHERE key >= ?1 AND key < ?2";
    // SQLite merges the two indexes, and reads no more rows than the limit needs.
    const scan = `SELECT key, value FROM entries ${range} UNION ALL SELECT key, value FROM own ${range} ORDER BY key`;
    this.#scans = {
      forwards: database.prepare(`${scan} LIMIT ?3`),
      backwards: database.prepare(`${scan} DESC LIMIT ?3`),
    };
    const prepare = (table: string) => ({
      get: database.prepare(`SELECT value FROM ${table} WHERE key = ?`),
      put: database.prepare(`INSERT OR REPLACE INTO ${table} VALUES (?, ?)`),
      delete: database.prepare(`DELETE FROM ${table} ${range}`),
    });
    this.#tables = { entries: prepare("entries"), own: prepare("own") };
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return Promise.resolve((this.#tableOf(key).get.get(encodeKey(key)) as Row | undefined)?.value);
  }

  scan({ from, to }: KeyRange, { reverse, limit = Infinity }: ScanOptions = {}): Promise<[string, Uint8Array][]> {
    const statement = reverse ? this.#scans.backwards : this.#scans.forwards;
    const rows = statement.all(encodeKey(from), encodeKey(to), Math.min(limit, Number.MAX_SAFE_INTEGER)) as Row[];
    return Promise.resolve(rows.map(({ key, value }) => [decodeKey(key), value]));
  }

  put(key: string, value: Uint8Array): void {
    this.#tableOf(key).put.run(encodeKey(key), value);
  }

  delete(keys: string | KeyRange): void {
    const { from, to } = typeof keys === "string" ? { from: keys, to: `${keys}\0` } : keys;
    const tables = typeof keys === "string" ? [this.#tableOf(keys)] : Object.values(this.#tables);
    for (const table of tables) table.delete.run(encodeKey(from), encodeKey(to));
  }

  #tableOf(key: string) {
    return isOwnKey(key) ? this.#tables.own : this.#tables.entries;
  }
}
