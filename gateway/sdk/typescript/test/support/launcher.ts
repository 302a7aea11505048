// Runs a development node in a temporary directory.
//
// The web client's tests use this file too, so it imports only Node's modules.

import { type ChildProcess, type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const START_TIMEOUT_MS = 120_000;

export class NodeProcess {
  /** The HTTP listener's port. The first start chooses it, and it stays the same across restarts. */
  port = 0;
  protected readonly directory = mkdtempSync(join(tmpdir(), "skein-node-"));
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
    const settings = this.settings.flatMap((setting) => ["--set", setting]);
    const command = ["server", "--dev", "--data-dir", this.directory, ...addresses, ...settings];
    // At its usual idle priority, password hashing would starve beside a browser.
    const env = { ...process.env, TEST_SKEIN_NORMAL_PRIORITY: "1" };
    const child = (this.#child = spawn(this.binary, command, { env }));
    const timeout = setTimeout(() => child.kill("SIGKILL"), START_TIMEOUT_MS);
    this.port = await readHttpPort(child).finally(() => clearTimeout(timeout));
  }

  async kill(): Promise<void> {
    if (this.#child?.kill("SIGKILL")) await once(this.#child, "exit");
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
