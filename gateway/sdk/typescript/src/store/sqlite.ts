// A store in an SQLite file, for Node. It is the package's entry `skein-client/sqlite`.
//
// Invariants: a transaction is on the disk when it resolves. Deleted values are overwritten, and no journal outlives
// its transaction, so a recalled text is in no file.

import { writeFile } from "node:fs/promises";
import { resolve } from "node:path";
import type Libsql from "libsql";
import { checkType } from "../arguments.js";
import { SkeinError } from "../error.js";
import { Serial } from "../serial.js";
import type { KeyRange, ScanOptions, Store, Transaction } from "./store.js";

/** "Skts", which marks the file as this package's. */
const APPLICATION_ID = 0x536b7473;
const SETTINGS = `
  PRAGMA busy_timeout = 5000;
  PRAGMA secure_delete = ON;
  PRAGMA synchronous = FULL;
  PRAGMA journal_mode = TRUNCATE;`;
const SCHEMA = `
  BEGIN IMMEDIATE;
  CREATE TABLE IF NOT EXISTS entries (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL);
  PRAGMA application_id = ${APPLICATION_ID};
  COMMIT;`;

/** Shared by all stores, because SQLite waits for a file's lock by blocking the thread that would release it. */
const transactions = new Serial();

/** Keeps a user's data across restarts. It needs the package `libsql`. */
export class SqliteStore implements Store {
  #open: { database: Libsql.Database; entries: SqliteTransaction } | undefined;

  private constructor(database: Libsql.Database) {
    this.#open = { database, entries: new SqliteTransaction(database) };
  }

  /** Opens the file at `path`, or creates it. Only its owner can read a new file, because it holds the tokens. */
  static async open(path: string): Promise<SqliteStore> {
    checkType(path, "string", "`path`");
    const Database = await loadDriver();
    return transactions.run(async () => {
      let database: Libsql.Database | undefined;
      try {
        await writeFile(path, "", { flag: "a", mode: 0o600 });
        // An absolute path, because the driver would take some other names for URLs.
        database = new Database(resolve(path));
        prepareFile(database);
        return new SqliteStore(database);
      } catch (cause) {
        database?.close();
        throw new SkeinError("store_failed", `cannot open ${path}: ${(cause as Error).message}`, { cause });
      }
    });
  }

  transaction<T>(mode: "readonly" | "readwrite", body: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    return transactions.run(async () => {
      if (!this.#open) throw new SkeinError("store_failed", "the store is closed");
      const { database, entries } = this.#open;
      database.exec(mode === "readwrite" ? "BEGIN IMMEDIATE" : "BEGIN");
      try {
        const result = await body(entries);
        database.exec("COMMIT");
        return result;
      } catch (error) {
        // After some errors, such as a full disk, SQLite has rolled back already.
        if (database.inTransaction) database.exec("ROLLBACK");
        throw error;
      }
    });
  }

  /** Closes the file after the transactions that have been started. Close its session first. */
  close(): Promise<void> {
    return transactions.run(() => {
      this.#open?.database.close();
      this.#open = undefined;
    });
  }
}

class SqliteTransaction implements Transaction {
  readonly #statements: Record<"forwards" | "backwards" | "put" | "delete", Libsql.Statement>;

  constructor(database: Libsql.Database) {
    const range = "FROM entries WHERE key >= ? AND key < ?";
    this.#statements = {
      forwards: database.prepare(`SELECT key, value ${range} ORDER BY key LIMIT ?`),
      backwards: database.prepare(`SELECT key, value ${range} ORDER BY key DESC LIMIT ?`),
      put: database.prepare("INSERT OR REPLACE INTO entries VALUES (?, ?)"),
      delete: database.prepare(`DELETE ${range}`),
    };
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    return (await this.scan(only(key)))[0]?.[1];
  }

  scan({ from, to }: KeyRange, { reverse, limit = Infinity }: ScanOptions = {}): Promise<[string, Uint8Array][]> {
    const statement = reverse ? this.#statements.backwards : this.#statements.forwards;
    const rows = statement.all([encodeKey(from), encodeKey(to), Math.min(limit, Number.MAX_SAFE_INTEGER)]);
    const entries = rows as { key: ArrayBuffer; value: ArrayBuffer }[];
    return Promise.resolve(entries.map(({ key, value }) => [decodeKey(key), new Uint8Array(value)]));
  }

  put(key: string, value: Uint8Array): void {
    this.#statements.put.run([encodeKey(key), Buffer.from(value.buffer, value.byteOffset, value.length)]);
  }

  delete(keys: string | KeyRange): void {
    const { from, to } = typeof keys === "string" ? only(keys) : keys;
    this.#statements.delete.run([encodeKey(from), encodeKey(to)]);
  }
}

async function loadDriver(): Promise<typeof Libsql> {
  try {
    return (await import("libsql")).default;
  } catch (cause) {
    throw new SkeinError("store_failed", "SqliteStore needs the package libsql: run `npm install libsql`", { cause });
  }
}

/** Sets up a new file, and leaves another program's database untouched. */
function prepareFile(database: Libsql.Database): void {
  const read = (sql: string) => (database.prepare(sql).raw().all() as [number][])[0]?.[0];
  const isNew = read("SELECT count(*) FROM sqlite_schema") === 0;
  if (!isNew && read("PRAGMA application_id") !== APPLICATION_ID) throw new Error("it is another program's database");
  database.exec(SETTINGS);
  if (isNew) database.exec(SCHEMA);
}

function only(key: string): KeyRange {
  return { from: key, to: `${key}\0` };
}

/** In big-endian UTF-16, the order of the bytes is that of JavaScript's strings. */
function encodeKey(key: string): Buffer {
  return Buffer.from(key, "utf16le").swap16();
}

function decodeKey(bytes: ArrayBuffer): string {
  return Buffer.from(bytes).swap16().toString("utf16le");
}
