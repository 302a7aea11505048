// A real development cluster: three nodes, and one shard with a replica on each.

import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { BINARY } from "./server.ts";

export class Cluster {
  private constructor(
    private readonly supervisor: ChildProcess,
    private readonly directory: string,
    /** The addresses of node 1. */
    readonly node: { clients: string; http: string },
  ) {}

  static async create(): Promise<Cluster> {
    const directory = await mkdtemp(join(tmpdir(), "skein-web-"));
    const command = ["dev", "cluster", "--replicas=3", "--shards=1", "--plain", "-o=json", "--data-dir", directory];
    const supervisor = spawn(BINARY, command, { stdio: ["ignore", "pipe", "ignore"] });
    for await (const line of createInterface(supervisor.stdout))
      return new Cluster(supervisor, directory, (JSON.parse(line) as [Cluster["node"]])[0]);
    throw new Error("the cluster stopped before it was ready");
  }

  /** Runs a `skein` command with the admin key, and returns its output. */
  runAsAdmin(command: string): string {
    const options = {
      encoding: "utf8",
      stdio: "pipe",
      env: { ...process.env, SKEIN_SERVER: this.node.clients },
    } as const;
    return execFileSync(BINARY, [...command.split(" "), "--data-dir", this.directory], options).trim();
  }

  async remove(): Promise<void> {
    if (this.supervisor.kill("SIGTERM")) await once(this.supervisor, "exit");
    await rm(this.directory, { recursive: true, force: true });
  }
}
