// Exchanges the descriptions and candidates of one `RTCPeerConnection` through a call's signals.
//
// Invariants: only the caller offers, and only once its last offer is answered, so offers never collide. The first offer
// has one audio and one video section in both directions, so a change of tracks needs no other. Nothing is gathered
// before `call.access` has said whether only relays may be used.

import type { Call } from "../call/call.js";
import { SkeinError } from "../error.js";
import { type CancelSignal, throwIfAborted } from "../platform/cancel.js";
import { Serial } from "../serial.js";
import { sleep } from "../timing.js";

const ACCESS_RETRY_MS = 1000;

export const KINDS = ["audio", "video"] as const;
export type TrackKind = (typeof KINDS)[number];

/** The JSON of a signal. It has one of these fields, and a device ignores those that it does not know. */
export interface PeerSignal {
  description?: RTCSessionDescriptionInit;
  candidate?: RTCIceCandidateInit;
  /** The callee asks for an offer that restarts ICE. */
  restart?: boolean;
  sending?: Record<TrackKind, boolean>;
}

export interface NegotiatorListener {
  send(signal: PeerSignal): void;
  /** Gives the senders their tracks. */
  attachTracks(): Promise<void>;
  failed(error: unknown): void;
}

export class Negotiator {
  readonly #steps = new Serial();
  /** Set from a request for an offer until that offer is being made. */
  #wantsOffer = false;

  constructor(
    private readonly call: Call,
    private readonly connection: RTCPeerConnection,
    private readonly closed: CancelSignal,
    private readonly listener: NegotiatorListener,
  ) {
    connection.addEventListener("icecandidate", ({ candidate }) => {
      if (candidate) listener.send({ candidate: candidate.toJSON() });
    });
  }

  start(): void {
    if (this.call.isIncoming) return;
    for (const kind of KINDS) this.connection.addTransceiver(kind);
    this.restart();
  }

  restart(): void {
    if (this.call.isIncoming) return this.listener.send({ restart: true });
    this.#wantsOffer = true;
    this.#run(() => this.#offerIfWanted());
  }

  received({ description, candidate, restart }: PeerSignal): void {
    if (restart && !this.call.isIncoming) this.restart();
    if (description) this.#run(() => (this.call.isIncoming ? this.#answer(description) : this.#accept(description)));
    // One candidate that this browser cannot use, or that a restart has outdated, leaves the others.
    if (candidate) this.#run(() => this.connection.addIceCandidate(candidate).catch(() => undefined));
  }

  #run(step: () => Promise<void>): void {
    this.#steps.run(step).catch((error: unknown) => this.listener.failed(error));
  }

  async #offerIfWanted(): Promise<void> {
    if (!this.#wantsOffer || this.connection.signalingState !== "stable") return;
    await this.#configure();
    this.#wantsOffer = false;
    await this.#describe(() => this.connection.createOffer({ iceRestart: true }));
  }

  async #accept(answer: RTCSessionDescriptionInit): Promise<void> {
    await this.connection.setRemoteDescription(answer);
    await this.#offerIfWanted();
  }

  async #answer(offer: RTCSessionDescriptionInit): Promise<void> {
    await this.#configure();
    await this.connection.setRemoteDescription(offer);
    await this.#describe(() => this.connection.createAnswer());
  }

  async #describe(create: () => Promise<RTCSessionDescriptionInit>): Promise<void> {
    for (const transceiver of this.connection.getTransceivers()) transceiver.direction = "sendrecv";
    await this.listener.attachTracks();
    const { type, sdp } = await create();
    await this.connection.setLocalDescription({ type, sdp });
    this.listener.send({ description: { type, sdp } });
  }

  /** Each round of gathering gets fresh credentials, because the last ones may have expired. */
  async #configure(): Promise<void> {
    let access;
    while (!(access = await this.call.access().catch(ignoreTemporary))) {
      await sleep(ACCESS_RETRY_MS, this.closed);
      throwIfAborted(this.closed);
    }
    this.connection.setConfiguration({
      ...this.connection.getConfiguration(),
      iceServers: access.iceServers.map(({ urls, username, credential }) => ({ urls, username, credential })),
      iceTransportPolicy: access.relayOnly ? "relay" : "all",
    });
  }
}

function ignoreTemporary(error: unknown): undefined {
  if (error instanceof SkeinError && error.temporary) return undefined;
  throw error;
}
