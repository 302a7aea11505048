// The credentials of `call.access`, as coturn and LiveKit's own library judge them.

import { TokenVerifier } from "livekit-server-sdk";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout } from "node:timers/promises";
import { TurnClient, type Credential } from "./coturn.ts";
import { test as base, expect } from "./fixtures.ts";

const LIVEKIT_SECRET = randomBytes(24).toString("hex");
const UNAUTHENTICATED = 401;

interface Access {
  ice_servers: Credential[];
  livekit: { url: string; room: string; token: string };
  expires_ms: number;
}

const withTurn = base.extend({
  settings: ({ coturn }, use) => use({ ...coturn.settings, "calls.credential_lifetime": "2s" }),
});

const withLiveKit = base.extend({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's needs from this pattern.
  settings: async ({}, use, info) => {
    await writeFile(info.outputPath("secret"), `${LIVEKIT_SECRET}\n`, { mode: 0o600 });
    const withoutRooms = createServer((_, response) => response.end("{}")).listen(0, "127.0.0.1");
    await once(withoutRooms, "listening");
    await use({
      "calls.livekit_url": `ws://127.0.0.1:${(withoutRooms.address() as AddressInfo).port}`,
      "calls.livekit_key": "skein",
      "calls.livekit_secret_file": info.outputPath("secret"),
    });
    withoutRooms.close();
  },
});

withTurn("an expired credential gets no relay, but keeps the one that it has", async ({ server, coturn }) => {
  const alice = await server.signIn("alice");
  const conversation = await alice.openDirect("bob");
  const clients: TurnClient[] = [];
  const allocate = (credential: Credential) => {
    clients.unshift(new TurnClient(coturn.port));
    return clients[0]!.allocate(credential);
  };
  try {
    let access!: Access;
    // On a busy machine, a credential can expire before its first use.
    const allocateAfresh = async () => {
      access = await alice.call<Access>("call.access", { conversation });
      return allocate(access.ice_servers[0]!);
    };
    await expect.poll(allocateAfresh).toBe(0);
    const [holder, credential] = [clients[0]!, access.ice_servers[0]!];
    expect(await allocate({ ...credential, credential: "wrong" })).toBe(UNAUTHENTICATED);

    await setTimeout(access.expires_ms - Date.now());
    // coturn's clock has whole seconds.
    await expect.poll(() => allocate(credential)).toBe(UNAUTHENTICATED);
    expect(await holder.refresh(credential)).toBe(0);
  } finally {
    for (const client of clients) client.close();
  }
});

withLiveKit("LiveKit's library accepts a member's token, which grants one room", async ({ server }) => {
  const [alice, bob, carol] = await Promise.all([server.signIn("alice"), server.signIn("bob"), server.signIn("carol")]);
  const conversation = await alice.createGroup("stand-up", [bob]);
  const verifier = new TokenVerifier("skein", LIVEKIT_SECRET);
  const { livekit, expires_ms } = await bob.call<Access>("call.access", { conversation });
  const claims = await verifier.verify(livekit.token);
  expect(livekit.url).toMatch(/^ws:\/\/127\.0\.0\.1:\d+$/);
  expect(claims).toMatchObject({ sub: bob.user, exp: Math.floor(expires_ms / 1000) });
  expect(claims.video).toEqual({
    room: livekit.room,
    roomJoin: true,
    canSubscribe: true,
    canPublish: true,
    canPublishData: true,
  });
  await expect(new TokenVerifier("skein", "another secret").verify(livekit.token)).rejects.toThrow(/signature/);

  await alice.call("group.set", { conversation, set: { admins_post: true } });
  const listener = await bob.call<Access>("call.access", { conversation });
  expect((await verifier.verify(listener.livekit.token)).video).toMatchObject({
    canPublish: false,
    canPublishData: false,
  });
  await expect(carol.call("call.access", { conversation })).rejects.toThrow(/not_member|no_such_conversation/);
});
