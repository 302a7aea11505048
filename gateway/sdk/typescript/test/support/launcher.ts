// Runs a development node in a temporary directory.
//
// The web client's tests use this file too, so it imports only Node's modules.

import { type ChildProcess, type ChildProcessWithoutNullStreams, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { cp, readFile, readdir, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const START_TIMEOUT_MS = 120_000;
/** By default, a node writes 192 MiB of empty journal files and clears huge pages, which costs more than most tests. */
const CHEAP_START = ["journal.file_bytes=4MiB", "process.huge_pages=false"];

export class NodeProcess {
  /** The HTTP listener's port. The first start chooses it, and it stays the same across restarts. */
  port = 0;
  protected directory = mkdtempSync(join(tmpdir(), "skein-node-"));
  #child: ChildProcess | undefined;

  protected constructor(
    private readonly binary: string,
    private readonly settings: string[],
  ) {}

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  /** Resolves when the node is ready. */
  async start(): Promise<void> {
    const addresses = ["--listen", "127.0.0.1:0", "--http", `127.0.0.1:${this.port}`];
    const settings = [...CHEAP_START, ...this.settings].flatMap((setting) => ["--set", setting]);
    const command = ["server", "--dev", "--data-dir", this.directory, ...addresses, ...settings];
    // At its usual idle priority, password hashing would starve beside a browser.
    const env = { ...process.env, TEST_SKEIN_NORMAL_PRIORITY: "1" };
    const child = (this.#child = spawn(this.binary, command, { env }));
    const timeout = setTimeout(() => child.kill("SIGKILL"), START_TIMEOUT_MS);
    this.port = await readHttpPort(child).finally(() => clearTimeout(timeout));
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    if (this.#child?.kill(signal)) await once(this.#child, "exit");
  }

  /** Runs a `skein` command with the admin key, and returns its output. */
  runAsAdmin(command: string[], input = ""): string {
    const options = { input, encoding: "utf8", stdio: "pipe" } as const;
    return execFileSync(this.binary, [...command, "--data-dir", this.directory], options).trim();
  }

  /** Saves a backup, and returns a function that replaces the node with one restored from it. */
  backUp(): () => Promise<void> {
    const [saved, backup] = [this.directory, join(this.directory, "test-backup")];
    this.runAsAdmin(["backup", "save", backup]);
    return async () => {
      await this.kill();
      this.directory = `${saved}-restored`;
      this.runAsAdmin(["backup", "restore", backup, "--keep-sessions"]);
      await cp(join(saved, "keys"), join(this.directory, "keys"), { recursive: true });
      await rm(saved, { recursive: true });
      await this.start();
    };
  }

  /** Seals the records, and corrupts the largest segment. Returns a function that repairs it. Both restart the node. */
  async damageHistory(): Promise<() => Promise<void>> {
    this.runAsAdmin(["shard", "seal", "--all"]);
    await this.kill("SIGTERM");
    await this.start();
    const names = (await readdir(this.directory, { recursive: true })).filter((name) => name.endsWith(".segment"));
    const paths = names.map((name) => join(this.directory, name));
    const sizes = await Promise.all(paths.map(async (path) => (await stat(path)).size));
    const path = paths[sizes.indexOf(Math.max(...sizes))] ?? "";
    const intact = await readFile(path);
    const damaged = intact.map((byte, index) => (index === intact.length >> 1 ? ~byte : byte));
    // The file is never shortened, because the node may have mapped it.
    await writeFile(path, damaged, { flag: "r+" });
    return async () => {
      await this.kill("SIGTERM");
      await writeFile(path, intact, { flag: "r+" });
      await this.start();
    };
  }

  /** Kills the node, and deletes its data. */
  async remove(): Promise<void> {
    await this.kill();
    await rm(this.directory, { recursive: true, force: true });
  }
}

/** Waits for the addresses that a node prints when it is ready. */
function readHttpPort(node: ChildProcessWithoutNullStreams): Promise<number> {
  return new Promise((resolve, reject) => {
    let output = "";
    const readOutput = (chunk: Buffer) => {
      output += chunk.toString();
      const port = /is ready[^]*?http:\/\/127\.0\.0\.1:(\d+)\D/.exec(output)?.[1];
      if (port) resolve(Number(port));
    };
    node.stdout.on("data", readOutput);
    node.stderr.on("data", readOutput);
    node.on("error", reject);
    node.on("close", () => reject(new Error(`the node did not become ready:\n${output}`)));
  });
}
