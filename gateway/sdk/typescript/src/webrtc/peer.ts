// Carries a call's audio and video over an `RTCPeerConnection`, and restores the connection when it is lost.
//
// Invariants: there is no connection before the answer, so a ring reveals no address. The only ICE servers are those of
// `call.access`. Every track that the peer is given is stopped when it is replaced, or the peer closes.

import { checkAtLeast, checkType, isSet } from "../arguments.js";
import type { Call } from "../call/call.js";
import { SkeinError } from "../error.js";
import { Canceller, onAbort } from "../platform/cancel.js";
import { watchNetwork, watchPageClose } from "../platform/page.js";
import { Emitter } from "../session/events.js";
import { Alarm } from "../timing.js";
import { KINDS, Negotiator, type PeerSignal, type TrackKind } from "./negotiator.js";

const DEFAULT_CONNECT_TIMEOUT_MS = 45_000;
/** A connection that is merely `disconnected` often comes back by itself. */
const GRACE_MS = 2000;
/** Long enough for an attempt through a distant relay to finish. */
const RESTART_INTERVAL_MS = 12_000;

export interface PeerOptions {
  /** How long the call may be without a connection before the peer hangs up. Default: 45,000. */
  connectTimeoutMs?: number | undefined;
}

/** `waiting` lasts until the answer. */
export type PeerStatus = "waiting" | "connecting" | "connected" | "reconnecting" | "closed";

export interface PeerState {
  readonly status: PeerStatus;
  /** Why the peer hung up by itself. Its `code` is `disconnected` if the time for a connection ran out. */
  readonly error: Error | undefined;
  readonly isMuted: boolean;
  readonly isRemoteMuted: boolean;
  /** Each is a stream of one track, for the `srcObject` of an element. A video is undefined while it is off. */
  readonly localVideo: MediaStream | undefined;
  readonly remoteVideo: MediaStream | undefined;
  readonly remoteAudio: MediaStream | undefined;
}

/** The argument of each event. */
export interface PeerEvents {
  change: PeerState;
}

export class CallPeer {
  readonly #events = new Emitter<PeerEvents>({ change: new Set() });
  readonly #closed = new Canceller();
  readonly #timeoutMs: number;
  readonly #timeout = new Alarm(() => this.#fail(new SkeinError("disconnected", "the devices cannot connect")));
  readonly #nextRestart = new Alarm(() => this.restart());
  readonly #tracks: Partial<Record<TrackKind, MediaStreamTrack>> = {};
  readonly #received: Partial<Record<TrackKind, MediaStream>> = {};
  /** Both senders name this stream, so that the other device keeps sound and picture in step. */
  readonly #syncGroup = new MediaStream();
  #remoteSendsVideo = false;
  #connection: RTCPeerConnection | undefined;
  #negotiator: Negotiator | undefined;
  #state: PeerState = {
    status: "waiting",
    error: undefined,
    isMuted: false,
    isRemoteMuted: false,
    localVideo: undefined,
    remoteVideo: undefined,
    remoteAudio: undefined,
  };

  /** Takes a call that this session has started or answered, and the stream from `getUserMedia`. */
  constructor(
    readonly call: Call,
    stream: MediaStream,
    options: PeerOptions = {},
  ) {
    checkType(options, "object", "`options`");
    if (isSet(options.connectTimeoutMs)) checkAtLeast(options.connectTimeoutMs, 1, "`connectTimeoutMs`");
    this.#timeoutMs = options.connectTimeoutMs ?? DEFAULT_CONNECT_TIMEOUT_MS;
    for (const track of stream.getTracks()) this.#keep(track.kind as TrackKind, track);
    const listeners = [call.on("change", () => this.#followCall()), call.on("signal", (data) => this.#receive(data))];
    for (const remove of listeners) onAbort(this.#closed, remove);
    watchNetwork("online", () => this.restart(), this.#closed);
    watchPageClose(() => this.#hangUpQuietly(), this.#closed);
    this.#followCall();
  }

  /** Each change replaces this value. */
  get state(): PeerState {
    return this.#state;
  }

  /** For `getStats`. Undefined before the answer. */
  get connection(): RTCPeerConnection | undefined {
    return this.#connection;
  }

  /** Adds a listener, and returns a function that removes it. */
  on<E extends keyof PeerEvents>(event: E, listener: (value: PeerEvents[E]) => void): () => void {
    return this.#events.on(event, listener);
  }

  /** Sends another microphone, a camera or a screen, or with `undefined` nothing of that kind. */
  async setTrack(kind: "audio" | "video", track: MediaStreamTrack | undefined): Promise<void> {
    if (!KINDS.includes(kind) || (track && track.kind !== kind)) {
      throw new TypeError('`kind` must be "audio" or "video", and match the track');
    }
    if (this.#closed.aborted) return track?.stop();
    this.#keep(kind, track);
    this.#announceTracks();
    await this.#attachTracks();
  }

  setMuted(isMuted: boolean): void {
    if (this.#tracks.audio) this.#tracks.audio.enabled = !isMuted;
    this.#update({ isMuted });
    this.#announceTracks();
  }

  /** Restarts ICE. The peer does so itself when the connection is lost, or the browser comes back online. */
  restart(): void {
    if (this.#closed.aborted || !this.#negotiator) return;
    if (this.#state.status !== "connected") this.#nextRestart.set(RESTART_INTERVAL_MS);
    this.#negotiator.restart();
  }

  /** Releases the tracks at once, and ends the call as `Call.end` does. */
  async hangUp(): Promise<void> {
    this.#close();
    if (this.call.state.isHere) await this.call.end();
  }

  #followCall(): void {
    const { status, isHere, isRinging } = this.call.state;
    if (!isHere) this.#close();
    else if (status === "answered") this.#connect();
    // The ring is over, but the server has not said how it ended.
    else if (!isRinging) this.#timeout.set(this.#timeoutMs);
  }

  #connect(): void {
    if (this.#connection) return;
    // One transport for both tracks needs one relay.
    const connection = (this.#connection = new RTCPeerConnection({ bundlePolicy: "max-bundle" }));
    connection.addEventListener("connectionstatechange", () => this.#followConnection(connection.connectionState));
    connection.addEventListener("track", ({ track }) => {
      this.#received[track.kind as TrackKind] = new MediaStream([track]);
      this.#showReceived();
    });
    this.#negotiator = new Negotiator(this.call, connection, this.#closed, {
      send: (signal) => this.#send(signal),
      attachTracks: () => {
        for (const sender of connection.getSenders()) sender.setStreams(this.#syncGroup);
        return this.#attachTracks();
      },
      failed: (error) => this.#fail(error),
    });
    this.#negotiator.start();
    this.#announceTracks();
    this.#awaitConnection("connecting", RESTART_INTERVAL_MS);
  }

  #followConnection(state: RTCPeerConnectionState): void {
    if (state === "connected") {
      this.#timeout.set();
      this.#nextRestart.set();
      this.#update({ status: "connected" });
    } else if (this.#state.status === "connected") {
      this.#awaitConnection("reconnecting", state === "failed" ? 0 : GRACE_MS);
    }
  }

  #awaitConnection(status: PeerStatus, restartInMs: number): void {
    if (this.#closed.aborted) return;
    this.#timeout.set(this.#timeoutMs);
    this.#nextRestart.set(restartInMs);
    this.#update({ status });
  }

  #keep(kind: TrackKind, track: MediaStreamTrack | undefined): void {
    if (this.#tracks[kind] === track) return;
    this.#tracks[kind]?.stop();
    this.#tracks[kind] = track;
    if (kind === "video") this.#update({ localVideo: track && new MediaStream([track]) });
    else if (track) track.enabled = !this.#state.isMuted;
  }

  async #attachTracks(): Promise<void> {
    const attach = ({ sender, receiver }: RTCRtpTransceiver) =>
      sender.replaceTrack(this.#tracks[receiver.track.kind as TrackKind] ?? null);
    await Promise.all(this.#connection?.getTransceivers().map(attach) ?? []);
  }

  /** A receiver cannot tell a track that is off from one that is stalled. */
  #announceTracks(): void {
    const { audio, video } = this.#tracks;
    if (this.#connection) this.#send({ sending: { audio: audio?.enabled ?? false, video: video !== undefined } });
  }

  #send(signal: PeerSignal): void {
    try {
      if (!this.#closed.aborted) this.call.signal(JSON.stringify(signal));
    } catch (error) {
      this.#fail(error);
    }
  }

  #receive(data: string): void {
    try {
      const signal = JSON.parse(data) as PeerSignal;
      this.#negotiator?.received(signal);
      if (!signal.sending) return;
      this.#remoteSendsVideo = signal.sending.video;
      this.#showReceived({ isRemoteMuted: !signal.sending.audio });
    } catch (error) {
      this.#fail(error);
    }
  }

  #showReceived(changes: Partial<PeerState> = {}): void {
    const { audio, video } = this.#received;
    this.#update({ ...changes, remoteAudio: audio, remoteVideo: this.#remoteSendsVideo ? video : undefined });
  }

  #fail(error: unknown): void {
    this.#close(error instanceof Error ? error : new Error(String(error)));
    this.#hangUpQuietly();
  }

  #hangUpQuietly(): void {
    // The session repeats a hang-up that has failed.
    this.hangUp().catch(() => undefined);
  }

  #close(error?: Error): void {
    if (this.#closed.aborted) return;
    this.#closed.abort();
    this.#timeout.set();
    this.#nextRestart.set();
    this.#connection?.close();
    for (const kind of KINDS) this.#tracks[kind]?.stop();
    this.#update({ status: "closed", error, localVideo: undefined, remoteVideo: undefined, remoteAudio: undefined });
  }

  #update(changes: Partial<PeerState>): void {
    if (this.#state.status === "closed") return;
    this.#state = { ...this.#state, ...changes };
    this.#events.emit("change", this.#state);
  }
}
