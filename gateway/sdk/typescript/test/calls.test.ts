// The signalling of calls, against a model of the server whose pushes are lost, repeated and reordered. Time is simulated.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { findCallRefusal } from "#internal/call/calls.js";
import type { Call } from "skein-client";
import { BOB, ALICE, CHAT, KEEP_ALIVE_MS, RING_MS, Switchboard, type Terminal } from "./support/switchboard.js";

const SEEDS = [1, 2, 3, 4, 5, 6, 7, 8];

async function ring(context: TestContext, seed = 1, loss = 0) {
  const server = new Switchboard(context, seed, loss);
  const [alice, bob, bobTablet] = [server.connect(ALICE), server.connect(BOB), server.connect(BOB)];
  const outgoing = await server.settle(alice.calls.start(CHAT, { video: true }));
  await server.until(() => bob.calls.list().length + bobTablet.calls.list().length === 2);
  return { server, alice, bob, bobTablet, outgoing, incoming: only(bob), onTablet: only(bobTablet) };
}

async function talk(context: TestContext, seed = 1, loss = 0) {
  const scene = await ring(context, seed, loss);
  await scene.server.settle(scene.incoming.answer());
  return scene;
}

function only({ calls }: Terminal): Call {
  const [call, ...others] = calls.list();
  assert.ok(call && others.length === 0);
  return call;
}

function collect(call: Call): string[] {
  const signals: string[] = [];
  call.on("signal", (data) => signals.push(data));
  return signals;
}

for (const seed of SEEDS) {
  test(`signals arrive once and in order over a bad link, and states only rise (seed ${seed})`, async (context) => {
    const { server, alice, bob, bobTablet, outgoing, incoming, onTablet } = await talk(context, seed, 0.25);
    const [heardByAlice, heardByBob] = [collect(outgoing), collect(incoming)];
    const texts = Array.from({ length: 40 }, (_, index) => `signal ${index}`);
    for (const [index, text] of texts.entries()) {
      for (const call of [outgoing, incoming]) call.signal(text);
      if (index % 10 === 3) server.setOnline(bob, false);
      if (index % 10 === 7) server.setOnline(bob, true);
      await server.pass(100);
    }
    await server.until(() => heardByAlice.length >= texts.length && heardByBob.length >= texts.length);
    await server.settle(incoming.end());
    await server.until(() => [outgoing, onTablet].every(({ state }) => state.status === "ended"));
    await server.pass(5000);
    assert.deepEqual([heardByAlice, heardByBob], [texts, texts]);
    for (const { statuses, calls } of [alice, bob, bobTablet]) {
      assert.match(statuses.join(" "), /^(ringing )+(answered )*ended$/);
      assert.deepEqual(calls.list(), []);
    }
  });

  test(`one of two answers wins, and the other device stops ringing (seed ${seed})`, async (context) => {
    const { server, incoming, onTablet } = await ring(context, seed, 0.25);
    const results = await server.settle(Promise.allSettled([incoming.answer(), onTablet.answer()]));
    await server.until(() => [incoming, onTablet].every(({ state }) => state.status === "answered"));
    assert.deepEqual(results.map(({ status }) => status).sort(), ["fulfilled", "rejected"]);
    assert.deepEqual(
      [incoming, onTablet].map(({ state }) => [state.isHere, state.isRinging]),
      results.map(({ status }) => [status === "fulfilled", false]),
    );
  });

  test(`calls that cross become one, which rings on neither device (seed ${seed})`, async (context) => {
    const server = new Switchboard(context, seed, 0.25);
    const devices = [server.connect(ALICE), server.connect(BOB)];
    const calls = await server.settle(Promise.all(devices.map(({ calls }) => calls.start(CHAT))));
    await server.until(() => calls.every(({ state }) => state.status === "answered" && state.isHere));
    assert.deepEqual(calls.map(({ isIncoming }) => isIncoming).sort(), [false, true]);
    assert.ok(devices.every(({ hasRung }) => !hasRung));
  });
}

test("an idle call sends only its keep-alives, and one more after a reconnect", async (context) => {
  const { server, bob, outgoing, incoming } = await talk(context);
  const heard = collect(incoming);
  outgoing.signal("offer");
  await server.pass(2000);
  assert.deepEqual(heard, ["offer"]);
  bob.requests.length = 0;
  await server.pass(3 * KEEP_ALIVE_MS);
  assert.deepEqual(bob.requests, ["call.signal", "call.signal", "call.signal"]);
  server.setOnline(bob, true);
  assert.equal(bob.requests.length, 4);
});

test("signals wait for a listener, and their size and number are bounded", async (context) => {
  const { server, outgoing, incoming, onTablet } = await talk(context);
  assert.throws(() => outgoing.signal("é".repeat(16_385)), { code: "too_long" });
  assert.throws(() => onTablet.signal("offer"), { code: "not_allowed" });
  for (let count = 0; count < 256; count++) outgoing.signal("candidate");
  await server.pass(3000);
  assert.throws(() => outgoing.signal("one more"), { code: "queue_full" });
  const heard = collect(incoming);
  await server.until(() => heard.length === 256);
  outgoing.signal("one more");
  await server.until(() => heard.at(-1) === "one more");
});

test("a ring stops on time without a connection, and its end is read after a reconnect", async (context) => {
  const { server, bob, incoming } = await ring(context);
  server.setOnline(bob, false);
  await server.pass(RING_MS + 1000);
  assert.deepEqual([incoming.state.status, incoming.state.isRinging], ["ringing", false]);
  server.setOnline(bob, true);
  await server.until(() => incoming.state.status === "missed");
});

test("a removed call ends on all devices, though no push says so", async (context) => {
  const { server, outgoing, incoming } = await ring(context);
  server.remove();
  await server.pass(8000);
  assert.deepEqual([outgoing.state.status, incoming.state.status], ["missed", "missed"]);
});

test("a hang-up without a connection leaves at once, and reaches the server later", async (context) => {
  const { server, bob, outgoing, incoming } = await talk(context);
  server.setOnline(bob, false);
  await assert.rejects(server.settle(incoming.end()), { code: "disconnected" });
  assert.equal(incoming.state.isHere, false);
  server.setOnline(bob, true);
  await server.until(() => outgoing.state.status === "ended");
});

test("an answer that failed for the app but reached the server is hung up", async (context) => {
  const { server, bob, outgoing, incoming } = await ring(context);
  const answering = incoming.answer();
  server.setOnline(bob, false);
  await assert.rejects(server.settle(answering), { code: "disconnected" });
  assert.equal(outgoing.state.status, "answered");
  server.setOnline(bob, true);
  await server.until(() => outgoing.state.status === "ended");
});

test("another device ends an answered call only by force", async (context) => {
  const { server, bobTablet, outgoing, onTablet } = await talk(context);
  await assert.rejects(server.settle(onTablet.end()), { code: "not_allowed" });
  assert.equal(await server.settle(bobTablet.calls.find(CHAT)), onTablet);
  await server.settle(onTablet.end({ force: true }));
  await server.until(() => outgoing.state.status === "ended");
  assert.equal(await server.settle(bobTablet.calls.find(CHAT)), undefined);
});

test("closing a session hangs up its own call, and no other", async (context) => {
  const { server, bob, bobTablet, outgoing } = await talk(context);
  assert.deepEqual(bobTablet.calls.stop(), []);
  await server.settle(Promise.all(bob.calls.stop()));
  await server.until(() => outgoing.state.status === "ended");
});

test("a server without the capability is refused by name", () => {
  assert.match(findCallRefusal({ capabilities: ["rooms"] })?.message ?? "", /does not support calls/);
  assert.equal(findCallRefusal({ capabilities: ["calls"] }), undefined);
});
