// Three nodes with one shard. Unlike those of `skein dev cluster`, they take settings.

import { expect } from "@playwright/test";
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BINARY } from "../support/server.ts";

const NODES = [1, 2, 3];
const [CLIENT_PORT, HTTP_PORT, PEER_PORT] = [17400, 17401, 17402];
const START_TIMEOUT_MS = 120_000;

export class Nodes {
  private readonly directory = mkdtempSync(join(tmpdir(), "skein-calls-"));
  private readonly children = new Map<number, ChildProcess>();
  /** A loopback address of their own keeps a port free until its node binds it. */
  private readonly network = `127.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  private log = "";

  async start(settings: Record<string, unknown>): Promise<void> {
    this.run(["config", "init-keys", "--data-dir", this.directory]);
    for (const node of NODES) await writeFile(this.config(node), this.describe(node, settings));
    this.run(["cluster", "init", "--nodes", "3", "--config", this.config(1)]);
    for (const node of NODES) {
      const joining = node === 1 ? [] : ["--join", this.address(1, PEER_PORT)];
      const command = ["server", "--config", this.config(node), ...joining];
      const env = { ...process.env, TEST_SKEIN_NORMAL_PRIORITY: "1" };
      const child = spawn(BINARY, command, { env, stdio: ["ignore", "ignore", "pipe"] });
      child.stderr.on("data", (chunk: Buffer) => (this.log += chunk.toString()));
      this.children.set(node, child);
    }
    for (const node of NODES) await expect.poll(() => this.isReady(node), { timeout: START_TIMEOUT_MS }).toBe(true);
  }

  url(node: number): string {
    return `http://${this.address(node, HTTP_PORT)}`;
  }

  /** Makes a node the shard's leader, and waits until it is. */
  promote(node: number): void {
    const server = ["--server", this.address(1, CLIENT_PORT), "--data-dir", this.directory];
    const { nodes } = JSON.parse(this.run(["cluster", "status", "-o=json", ...server])) as Status;
    // The cluster numbers its nodes in the order in which they have joined.
    const number = nodes.find(({ address }) => address === this.address(node, PEER_PORT))?.node;
    this.run(["cluster", "transfer", "--shard=0", `--to=${number}`, ...server]);
  }

  async kill(node: number): Promise<void> {
    const child = this.children.get(node);
    if (!child) throw new Error(`there is no node ${node}`);
    if (child.kill("SIGKILL")) await once(child, "exit");
  }

  async remove(): Promise<void> {
    for (const node of this.children.keys()) await this.kill(node);
    await rm(this.directory, { recursive: true, force: true });
  }

  private async isReady(node: number): Promise<boolean> {
    if ([...this.children.values()].some(({ exitCode }) => exitCode !== null)) throw new Error(this.log);
    return (await fetch(`${this.url(node)}/readyz`).catch(() => undefined))?.ok ?? false;
  }

  private address(node: number, port: number): string {
    return `${this.network}.${node}:${port}`;
  }

  private run(command: string[]): string {
    return execFileSync(BINARY, command, { encoding: "utf8", stdio: "pipe" });
  }

  private config(node: number): string {
    return join(this.directory, `node-${node}.toml`);
  }

  private describe(node: number, settings: Record<string, unknown>): string {
    const all = {
      data_dir: join(this.directory, `node-${node}`),
      listen: this.address(node, CLIENT_PORT),
      http: this.address(node, HTTP_PORT),
      shards: 1,
      "cluster.listen": this.address(node, PEER_PORT),
      "auth.token_key_file": join(this.directory, "keys/token.pem"),
      "auth.admin_key_file": join(this.directory, "keys/admin.pem"),
      "journal.file_bytes": "4MiB",
      "process.huge_pages": false,
      ...settings,
    };
    return Object.entries(all)
      .map(([key, value]) => `${key} = ${JSON.stringify(value)}\n`)
      .join("");
  }
}

interface Status {
  nodes: { node: number; address: string }[];
}
