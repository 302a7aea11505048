// A real development node, with the accounts alice, bob and carol, and their group "welcome".

import { createHash } from "node:crypto";
import { join } from "node:path";
import { NodeProcess } from "../../../../gateway/sdk/typescript/test/support/launcher.ts";

export const BINARY = process.env.SKEIN ?? join(import.meta.dirname, "../../../../target/debug/skein");

export class Server extends NodeProcess {
  static async create(settings: string[]): Promise<Server> {
    const server = new Server(BINARY, settings);
    await server.start();
    return server;
  }

  /** Creates a service key, to act as an application's backend. */
  createBackend(scopes: string): Api {
    return new Api(this.url, this.runAsAdmin(["service-key", "create", "test", "--scope", scopes]));
  }

  /** Creates a bot of `owner`, and acts as it. */
  async createBot(owner: Api, name: string): Promise<Api> {
    const { user } = await owner.call<{ user: string }>("bot.create", { name });
    const key = await owner.call<{ api_key: string }>("bot.key", { bot: user, name, scopes: ["read", "send"] });
    return new Api(this.url, key.api_key, user);
  }

  /** Signs in to a demo account over the HTTP API, to prepare or check what the browser does. */
  async signIn(name: string): Promise<Api> {
    const credentials = { name, password: `${name}-demo` };
    const tokens = await new Api(this.url).call<{ user: string; access_token: string }>("account.login", credentials);
    return new Api(this.url, tokens.access_token, tokens.user);
  }
}

interface SignedFile {
  media: string;
  type: string;
  request: { url: string; headers: { name: string; value: string }[] };
}

interface StoredRecord {
  seq_id: number;
  content?: string;
  extras?: { media: string[]; mentions: string[]; extra: string; reply_to?: { seq_id: number } };
}

export class Api {
  constructor(
    private readonly url: string,
    private readonly token = "",
    readonly user = "",
  ) {}

  async call<Reply>(operation: string, request: object = {}): Promise<Reply> {
    const headers = this.token ? { authorization: `Bearer ${this.token}` } : undefined;
    const response = await fetch(`${this.url}/v1/${operation}`, {
      method: "POST",
      headers,
      body: JSON.stringify(request),
    });
    if (!response.ok) throw new Error(`${operation} failed: ${await response.text()}`);
    return (await response.json()) as Reply;
  }

  async openDirect(name: string): Promise<string> {
    return (await this.call<{ conversation: string }>("conversation.open", { name })).conversation;
  }

  /** Makes the two users friends, who see each other's presence and receipts before they have written. */
  async befriend(other: Api): Promise<void> {
    await this.call("friend.request", { user: other.user });
    await other.call("friend.accept", { user: this.user });
  }

  async createGroup(name: string, members: Api[]): Promise<string> {
    const request = { name, members: members.map((member) => member.user) };
    return (await this.call<{ conversation: string }>("group.create", request)).conversation;
  }

  /** Sends texts, or messages in the JSON mapping, and returns the last one's `seq_id`. */
  async send(conversation: string, ...contents: (string | object)[]): Promise<number> {
    const messages = contents.map((content) => ({
      conversation,
      ...(typeof content === "string" ? { content } : content),
    }));
    const reply = await this.call<{ seq_ids: number[]; refusals: unknown[] }>("message.send", { messages });
    if (reply.refusals.length > 0) throw new Error(`message.send was refused: ${JSON.stringify(reply.refusals[0])}`);
    return reply.seq_ids.at(-1)!;
  }

  /** Uploads a file, and returns its media id. */
  async upload(conversation: string, name: string, type: string, bytes: Buffer): Promise<string> {
    const declared = {
      conversation,
      name,
      type,
      size: bytes.length,
      sha256: createHash("sha256").update(bytes).digest("base64"),
    };
    const { media, request } = await this.call<SignedFile>("media.create", declared);
    const headers = request.headers.map(({ name, value }): [string, string] => [name, value]);
    const response = await fetch(request.url, { method: "PUT", headers, body: new Uint8Array(bytes) });
    if (!response.ok) throw new Error(`the upload failed: ${await response.text()}`);
    return media;
  }

  /** Downloads the files of the conversation's newest record. */
  async downloadNewest(conversation: string): Promise<{ media: string; type: string; bytes: Buffer }[]> {
    type History = { records: { extras: { media: string[] } }[] };
    const { records } = await this.call<History>("message.history", { conversation, newest_first: true, limit: 1 });
    const download = async (media: string) => {
      const { type, request } = await this.call<SignedFile>("media.get", { media });
      return { media, type, bytes: Buffer.from(await (await fetch(request.url)).arrayBuffer()) };
    };
    return Promise.all(records[0]!.extras.media.map(download));
  }

  async readNewest(conversation: string): Promise<StoredRecord> {
    const request = { conversation, newest_first: true, limit: 1 };
    return (await this.call<{ records: StoredRecord[] }>("message.history", request)).records[0]!;
  }

  /** Returns the texts that the server has stored, oldest first. */
  async readTexts(conversation: string): Promise<string[]> {
    type History = { records: { kind: number; content: string }[] };
    const { records } = await this.call<History>("message.history", { conversation, limit: 500 });
    return records.filter((record) => record.kind === 1).map((record) => record.content);
  }
}
