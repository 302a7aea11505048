// A person who makes calls, and what their browser's WebRTC does meanwhile.

import { expect, type Locator, type Page } from "@playwright/test";
import { User } from "../support/user.ts";

interface Seen {
  connections: RTCPeerConnection[];
  tracks: MediaStreamTrack[];
  tones: AudioContext[];
  /** The name of the error with which opening a kind of device fails, or "unanswered" for a prompt that stays open. */
  broken: { audio?: string; video?: string };
}

declare const seen: Seen;

export class Caller extends User {
  /** All that the page has sent to the server. */
  sent = "";

  /** Opens the app in `page`, and signs in unless another tab has. */
  static async open(page: Page, url: string, name?: string): Promise<Caller> {
    const caller = new Caller(page);
    page.on("websocket", (socket) => socket.on("framesent", ({ payload }) => (caller.sent += payload.toString())));
    await page.addInitScript(watchMedia);
    await page.goto(url);
    if (name) await caller.signIn(name);
    await expect(caller.button("New chat")).toBeVisible();
    return caller;
  }

  get call(): Locator {
    return this.page.getByRole("region", { name: /^Call with/ });
  }

  get remoteVideo(): Locator {
    return this.call.getByLabel(/^Video of/);
  }

  ring(from: string): Locator {
    return this.page.getByRole("region", { name: `Call from ${from}` });
  }

  toast(text: string): Locator {
    return this.page.getByRole("status").getByText(text);
  }

  breakDevices(broken: Seen["broken"]): Promise<unknown> {
    return this.page.evaluate((broken) => (seen.broken = broken), broken);
  }

  /** Counts what the page has made so far, and what of that is still in use. */
  inspect() {
    return this.page.evaluate(() => ({
      connections: seen.connections.length,
      liveTracks: seen.tracks.filter((track) => track.readyState === "live").length,
      tones: seen.tones.filter((context) => context.state === "running").length,
    }));
  }

  /** The statistics of the newest connection. */
  async readStats() {
    type Entry = Record<string, string | number | undefined>;
    const entries = await this.page.evaluate(async () => {
      const report = await seen.connections.at(-1)?.getStats();
      return [...(report?.values() ?? [])] as Entry[];
    });
    const byId = (id: unknown) => entries.find((entry) => entry.id === id);
    const received = (kind: string) => entries.find((entry) => entry.type === "inbound-rtp" && entry.kind === kind);
    const pair = byId(entries.find(({ type }) => type === "transport")?.selectedCandidatePairId);
    const [local, remote] = [byId(pair?.localCandidateId), byId(pair?.remoteCandidateId)];
    return {
      frames: Number(received("video")?.framesDecoded ?? 0),
      audioPackets: Number(received("audio")?.packetsReceived ?? 0),
      path: [local?.candidateType, remote?.candidateType],
      /** It changes with each ICE restart. */
      generation: local?.usernameFragment,
    };
  }

  /** Waits until more of this has arrived than had before. */
  async receives(what: "frames" | "audioPackets"): Promise<void> {
    const read = async () => (await this.readStats())[what];
    await expect.poll(read, { intervals: [200] }).toBeGreaterThan((await read()) + 1);
  }
}

/** Runs in every page. It also keeps the fake devices' video small, because encoding it is most of these tests' work. */
function watchMedia(): void {
  const seen: Seen = { connections: [], tracks: [], tones: [], broken: {} };
  const noting = <T extends object>(type: T, made: unknown[]) =>
    new Proxy(type, {
      construct: (target, values) => made[made.push(Reflect.construct(target as never, values)) - 1]!,
    });
  Object.assign(window, {
    seen,
    RTCPeerConnection: noting(RTCPeerConnection, seen.connections),
    AudioContext: noting(AudioContext, seen.tones),
  });
  for (const method of ["getUserMedia", "getDisplayMedia"] as const) {
    const open = navigator.mediaDevices[method].bind(navigator.mediaDevices);
    navigator.mediaDevices[method] = async ({ audio, video }: MediaStreamConstraints = {}) => {
      const error = (audio && seen.broken.audio) || (video && seen.broken.video);
      if (error === "unanswered") await new Promise(() => {});
      if (error) throw new DOMException("the test has broken this device", error);
      const unprocessed = { echoCancellation: false, noiseSuppression: false, autoGainControl: false };
      const stream = await open({
        audio: audio && unprocessed,
        video: video && { width: 160, height: 120, frameRate: 5 },
      });
      seen.tracks.push(...stream.getTracks());
      return stream;
    };
  }
}
