// The file of an `SqliteStore`: its schema, and its replacement when it is damaged.
//
// The table `entries` has what the server can send again. The table `own` has the rest, so that it shares no page with
// the bulk of the data and outlives damage there. Release 0.3 kept everything in `entries`.
//
// Invariant: at every moment, the store's path names either the damaged file or its complete replacement.

import { copyFile, open, rename, rm, stat, writeFile } from "node:fs/promises";
import { DatabaseSync } from "node:sqlite";
import type { KeyRange } from "./store.js";

/** "Skts", which marks the file as this package's. */
const APPLICATION_ID = 0x536b7473;
const APPLICATION_ID_OFFSET = 68;
const MAGIC = "SQLite format 3\0";
/** The damaged copy has texts that are removed later, so it is kept only for as long as someone may look into it. */
const DAMAGED_COPY_MS_MAX = 7 * 24 * 3600_000;

/** The keys of the table `own`. They are part of the schema: another list needs a migration. */
const OWN_KEYS: KeyRange[] = ["account", "app", "counter", "encrypted", "file", "lost", "pending"].map((name) => ({
  from: `${name}/`,
  to: `${name}0`,
}));
const literal = (key: string) => `x'${encodeKey(key).toString("hex")}'`;
const IS_OWN = OWN_KEYS.map(({ from, to }) => `(key >= ${literal(from)} AND key < ${literal(to)})`).join(" OR ");

/** On Apple's systems, only `fullfsync` makes a sync reach the disk. */
const SETTINGS = `
  PRAGMA busy_timeout = 5000;
  PRAGMA secure_delete = ON;
  PRAGMA synchronous = FULL;
  PRAGMA fullfsync = ON;
  PRAGMA journal_mode = TRUNCATE;`;
/** Creates the schema, or migrates that of release 0.3. */
const SCHEMA = `
  BEGIN IMMEDIATE;
  CREATE TABLE IF NOT EXISTS entries (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL);
  CREATE TABLE IF NOT EXISTS own (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL);
  INSERT INTO own SELECT key, value FROM entries WHERE ${IS_OWN};
  DELETE FROM entries WHERE ${IS_OWN};
  PRAGMA application_id = ${APPLICATION_ID};
  PRAGMA user_version = 1;
  COMMIT;`;

/** SQLITE_CORRUPT and SQLITE_NOTADB. */
const CORRUPTION_CODES = [11, 26];

export type Row = Record<"key" | "value", Uint8Array>;

export class SqliteFile {
  readonly #damagedPath: string;

  /** `path` is absolute, because the driver would take some other names for URLs. */
  constructor(private readonly path: string) {
    this.#damagedPath = `${path}.damaged`;
  }

  /** Opens the file or creates it, and leaves another program's database untouched. */
  async open(): Promise<DatabaseSync> {
    const copy = await stat(this.#damagedPath).catch(() => undefined);
    if (copy && Date.now() - copy.mtimeMs > DAMAGED_COPY_MS_MAX) await this.deleteDamaged();
    return this.#connect(this.path);
  }

  /** Whether a file that SQLite cannot read was a store. If its header is gone, the journal beside it tells. */
  async wasStore(): Promise<boolean> {
    const [file, header] = [await open(this.path), Buffer.alloc(APPLICATION_ID_OFFSET + 4)];
    await file.read(header).finally(() => file.close());
    if (header.readUInt32BE(APPLICATION_ID_OFFSET) === APPLICATION_ID) return true;
    const journal = await stat(`${this.path}-journal`).catch(() => undefined);
    return journal !== undefined && header.toString("latin1", 0, MAGIC.length) !== MAGIC;
  }

  /** Keeps a copy of the closed file, and replaces it with one that has what can be read of the own entries. */
  async replaceDamaged(): Promise<void> {
    const newPath = `${this.path}.new`;
    await this.deleteDamaged();
    const replacement = await this.#connect(newPath);
    try {
      const insert = replacement.prepare("INSERT OR IGNORE INTO own VALUES (?, ?)");
      replacement.exec("BEGIN");
      for (const { key, value } of this.#salvage()) insert.run(key, value);
      replacement.exec("COMMIT");
    } finally {
      replacement.close();
    }
    // The user needs a working store more than a copy for which the disk has no room.
    await copyFile(this.path, this.#damagedPath).catch(() => undefined);
    await rm(`${newPath}-journal`, { force: true });
    await rename(newPath, this.path);
  }

  /** Also deletes a replacement that a crash left unfinished. */
  async deleteDamaged(): Promise<void> {
    const paths = [this.#damagedPath, `${this.path}.new`, `${this.path}.new-journal`];
    await Promise.all(paths.map((path) => rm(path, { force: true })));
  }

  /** Only its owner can read a new file, because it holds the tokens. */
  async #connect(path: string): Promise<DatabaseSync> {
    await writeFile(path, "", { flag: "a", mode: 0o600 });
    const database = new DatabaseSync(path);
    try {
      prepare(database);
      return database;
    } catch (error) {
      database.close();
      throw error;
    }
  }

  /** Reads each entry on its own through the index or, if that is the damaged part, the table as a whole. */
  *#salvage(): Generator<Row> {
    const database = new DatabaseSync(this.path, { defensive: false });
    const read = (sql: string, ...values: Uint8Array[]) =>
      unlessDamaged(() => database.prepare(sql).all(...values) as Row[]);
    try {
      // With this, SQLite reads a file that has lost its end.
      unlessDamaged(() => database.exec("PRAGMA writable_schema = ON"));
      const tables = read("SELECT 1 FROM sqlite_schema WHERE name IN ('entries', 'own')")?.length ?? 0;
      if (tables === 0) return;
      const table = tables === 2 ? "own" : "entries";
      const keys = read(`SELECT key FROM ${table} WHERE ${IS_OWN}`);
      if (!keys) yield* read(`SELECT key, value FROM ${table} NOT INDEXED WHERE ${IS_OWN}`) ?? [];
      for (const { key } of keys ?? []) yield* read(`SELECT * FROM ${table} WHERE key = ?`, key) ?? [];
    } finally {
      database.close();
    }
  }
}

export function isOwnKey(key: string): boolean {
  return OWN_KEYS.some(({ from, to }) => from <= key && key < to);
}

/** Whether the driver threw this error because the file is corrupt. */
export function isCorruption(error: unknown): boolean {
  return error instanceof Error && "errcode" in error && CORRUPTION_CODES.includes(Number(error.errcode) & 0xff);
}

/** In big-endian UTF-16, the order of the bytes is that of JavaScript's strings. */
export function encodeKey(key: string): Buffer {
  return Buffer.from(key, "utf16le").swap16();
}

export function decodeKey(bytes: Uint8Array): string {
  return Buffer.from(bytes).swap16().toString("utf16le");
}

function prepare(database: DatabaseSync): void {
  const read = (sql: string) => Object.values(database.prepare(sql).get() ?? {})[0];
  const isNew = read("SELECT count(*) FROM sqlite_schema") === 0;
  if (!isNew && read("PRAGMA application_id") !== APPLICATION_ID) throw new Error("it is another program's database");
  database.exec(SETTINGS);
  if (read("PRAGMA user_version") === 0) database.exec(SCHEMA);
}

function unlessDamaged<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (isCorruption(error)) return undefined;
    throw error;
  }
}
