// `CallPeer` with a stand-in for WebRTC, for what takes too long in a browser. .ci/checks/calls runs the real thing.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { build } from "esbuild";
import { CallPeer } from "skein-client/webrtc";
import { readExample } from "./support/readme.js";
import { ALICE, BOB, CHAT, Switchboard } from "./support/switchboard.js";

class FakeTrack {
  isStopped = false;
  constructor(readonly kind: string) {}
  stop = () => (this.isStopped = true);
}

class FakeStream {
  constructor(private readonly tracks: FakeTrack[] = []) {}
  getTracks = () => this.tracks;
}

/** It fails if descriptions come out of turn, and lists the credential with which it made each of its own. */
class FakeConnection extends EventTarget {
  readonly credentials: unknown[] = [];
  connectionState = "new";
  signalingState = "stable";
  #configuration: RTCConfiguration = {};

  addTransceiver = () => undefined;
  getTransceivers = () => [];
  getSenders = () => [];
  getConfiguration = () => this.#configuration;
  setConfiguration = (configuration: RTCConfiguration) => (this.#configuration = configuration);
  createOffer = () => Promise.resolve({ type: "offer" });
  createAnswer = () => Promise.resolve({ type: "answer" });
  close = () => (this.connectionState = "closed");

  setLocalDescription(description: RTCSessionDescriptionInit): void {
    assert.equal(this.#configuration.iceTransportPolicy, "relay");
    this.credentials.push(this.#configuration.iceServers?.[0]?.credential);
    this.setRemoteDescription(description);
  }

  setRemoteDescription({ type }: RTCSessionDescriptionInit): void {
    assert.equal(this.signalingState === "stable", type === "offer");
    this.signalingState = type === "offer" ? "have-offer" : "stable";
  }

  become(state: RTCPeerConnectionState): void {
    this.connectionState = state;
    this.dispatchEvent(new Event("connectionstatechange"));
  }
}

Object.assign(globalThis, { MediaStream: FakeStream, RTCPeerConnection: FakeConnection });

const connectionOf = (peer: CallPeer) => peer.connection as unknown as FakeConnection;

async function connect(context: TestContext) {
  const server = new Switchboard(context, 1, 0.1);
  const [alice, bob] = [server.connect(ALICE), server.connect(BOB)];
  const microphone = new FakeTrack("audio");
  const caller = new CallPeer(await server.settle(alice.calls.start(CHAT)), new FakeStream([microphone]) as never);
  await server.pass(10_000);
  assert.equal(caller.connection, undefined);
  const [incoming] = bob.calls.list();
  assert.ok(incoming);
  await server.settle(incoming.answer());
  const callee = new CallPeer(incoming, new FakeStream() as never);
  const negotiated = (rounds: number) =>
    server.until(
      () => connectionOf(callee).credentials.length >= rounds && connectionOf(caller).signalingState === "stable",
    );
  await negotiated(1);
  for (const peer of [caller, callee]) connectionOf(peer).become("connected");
  return { server, caller, callee, microphone, negotiated };
}

test("peers that both lose the connection restart it in turn, with fresh credentials", async (context) => {
  const { server, caller, callee, negotiated } = await connect(context);
  for (const peer of [caller, callee]) connectionOf(peer).become("failed");
  assert.equal(caller.state.status, "reconnecting");
  await negotiated(2);
  for (const peer of [caller, callee]) connectionOf(peer).become("connected");
  await server.pass(120_000);
  for (const peer of [caller, callee]) {
    const { credentials } = connectionOf(peer);
    assert.equal(peer.state.status, "connected");
    assert.equal(new Set(credentials).size, credentials.length);
  }
});

test("a peer without a connection hangs up after 45 s, and stops every track that it was given", async (context) => {
  const { server, caller, callee, microphone } = await connect(context);
  const tracks = [new FakeTrack("video"), new FakeTrack("video"), new FakeTrack("video")];
  for (const track of tracks.slice(0, 2)) await caller.setTrack("video", track as never);
  connectionOf(caller).become("disconnected");
  await server.pass(44_000);
  assert.equal(caller.state.status, "reconnecting");
  await server.pass(2000);
  assert.match(caller.state.error?.message ?? "", /cannot connect/);
  await caller.setTrack("video", tracks[2] as never);
  assert.ok([microphone, ...tracks].every(({ isStopped }) => isStopped));
  await server.until(() => connectionOf(callee).connectionState === "closed");
  assert.deepEqual([callee.state.status, callee.state.error], ["closed", undefined]);
});

test("the README's call builds, and a bundle without the peer has no WebRTC", async () => {
  const bundle = async (contents: string) => {
    const stdin = { contents, resolveDir: "." };
    return (await build({ stdin, bundle: true, format: "esm", write: false })).outputFiles[0]?.text ?? "";
  };
  assert.match(await bundle(readExample("call.js", "")), /new RTCPeerConnection/);
  assert.doesNotMatch(await bundle('export * from "skein-client";'), /RTCPeerConnection/);
});
