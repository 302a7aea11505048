// A real coturn on loopback, and as much of a TURN client (RFC 8656) as it takes to try a credential.

import { spawn, type ChildProcess } from "node:child_process";
import { createHash, createHmac, randomBytes } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

const HOST = "127.0.0.1";
const REALM = "skein";
const [BINDING, ALLOCATE, REFRESH] = [1, 3, 4];
const [USERNAME, INTEGRITY, ERROR_CODE, REALM_NAME, NONCE, TRANSPORT] = [6, 8, 9, 0x14, 0x15, 0x19];
const UDP = Buffer.from([17, 0, 0, 0]);
const REPEAT_MS = 200;

export class Coturn {
  private constructor(
    private readonly child: ChildProcess,
    private readonly directory: string,
    readonly port: number,
  ) {}

  static async start(): Promise<Coturn> {
    const directory = await mkdtemp(join(tmpdir(), "skein-coturn-"));
    const [secret, port] = [randomBytes(24).toString("hex"), await findFreePort()];
    await writeFile(join(directory, "secret"), `${secret}\n`, { mode: 0o600 });
    const options = [
      `listening-ip=${HOST} relay-ip=${HOST} listening-port=${port} relay-threads=0 allow-loopback-peers`,
      `use-auth-secret static-auth-secret=${secret} realm=${REALM} no-cli no-tcp no-tls no-dtls`,
      "log-file=stdout pidfile=pid db=db",
    ].flatMap((line) => line.split(" ").map((option) => `--${option}`));
    const child = spawn("turnserver", ["-n", ...options], { cwd: directory, stdio: "ignore" });
    const stopped = once(child, "exit").then(() => Promise.reject(new Error("coturn has stopped")));
    const client = new TurnClient(port);
    await Promise.race([client.ping(), stopped]).finally(() => client.close());
    return new Coturn(child, directory, port);
  }

  get url(): string {
    return `turn:${HOST}:${this.port}?transport=udp`;
  }

  /** The configuration of a node that uses it. */
  get settings(): Record<string, string> {
    return {
      "calls.turn_urls": this.url,
      "calls.turn_secret_file": join(this.directory, "secret"),
    };
  }

  async remove(): Promise<void> {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
    await rm(this.directory, { recursive: true, force: true });
  }
}

export interface Credential {
  username: string;
  credential: string;
}

/** One address of a client, which can have one allocation. A request returns its error code, or 0. */
export class TurnClient {
  private readonly socket = createSocket("udp4").bind(0, HOST);
  private readonly closed = new AbortController();
  private nonce: Buffer = Buffer.alloc(0);

  constructor(private readonly port: number) {}

  ping(): Promise<number> {
    return this.request(BINDING, []);
  }

  async allocate(credential: Credential): Promise<number> {
    // The refusal of a request without a credential brings the nonce.
    await this.request(ALLOCATE, [encodeAttribute(TRANSPORT, UDP)]);
    return this.request(ALLOCATE, [encodeAttribute(TRANSPORT, UDP)], credential);
  }

  refresh(credential: Credential): Promise<number> {
    return this.request(REFRESH, [], credential);
  }

  close(): void {
    this.closed.abort();
    this.socket.close();
  }

  private async request(method: number, attributes: Buffer[], credential?: Credential): Promise<number> {
    const id = randomBytes(12);
    const body = credential ? this.sign(method, id, attributes, credential) : Buffer.concat(attributes);
    const reply = decodeAttributes(
      await this.exchange(id, Buffer.concat([encodeHeader(method, id, body.length), body])),
    );
    this.nonce = reply.get(NONCE) ?? this.nonce;
    const error = reply.get(ERROR_CODE);
    return error ? error[2]! * 100 + error[3]! : 0;
  }

  private sign(method: number, id: Buffer, attributes: Buffer[], { username, credential }: Credential): Buffer {
    const body = Buffer.concat([
      ...attributes,
      encodeAttribute(USERNAME, Buffer.from(username)),
      encodeAttribute(REALM_NAME, Buffer.from(REALM)),
      encodeAttribute(NONCE, this.nonce),
    ]);
    const key = createHash("md5").update(`${username}:${REALM}:${credential}`).digest();
    // The signed length includes the signature's own attribute.
    const signed = Buffer.concat([encodeHeader(method, id, body.length + 24), body]);
    return Buffer.concat([body, encodeAttribute(INTEGRITY, createHmac("sha1", key).update(signed).digest())]);
  }

  private async exchange(id: Buffer, request: Buffer): Promise<Buffer> {
    const { signal } = this.closed;
    const send = () => this.socket.send(request, this.port, HOST);
    const timer = setInterval(send, REPEAT_MS);
    try {
      for (send(); ;) {
        const [reply] = (await once(this.socket, "message", { signal })) as [Buffer];
        if (reply.subarray(8, 20).equals(id)) return reply;
      }
    } finally {
      clearInterval(timer);
    }
  }
}

function encodeHeader(method: number, id: Buffer, length: number): Buffer {
  return Buffer.from([0, method, length >> 8, length & 255, 0x21, 0x12, 0xa4, 0x42, ...id]);
}

function encodeAttribute(type: number, value: Buffer): Buffer {
  return Buffer.from([0, type, value.length >> 8, value.length & 255, ...value, ...Buffer.alloc(-value.length & 3)]);
}

function decodeAttributes(message: Buffer): Map<number, Buffer> {
  const attributes = new Map<number, Buffer>();
  for (let at = 20; at < message.length;) {
    const length = message.readUInt16BE(at + 2);
    attributes.set(message.readUInt16BE(at), message.subarray(at + 4, at + 4 + length));
    at += 4 + length + (-length & 3);
  }
  return attributes;
}

/** coturn cannot be handed a socket, or choose its port. */
async function findFreePort(): Promise<number> {
  const socket = createSocket("udp4").bind(0, HOST);
  await once(socket, "listening");
  const { port } = socket.address();
  await once(socket.close(), "close");
  return port;
}
