// A call through coturn, on a cluster of three nodes.

import { Api } from "../support/server.ts";
import { test as base, expect } from "./fixtures.ts";
import { Nodes } from "./nodes.ts";

const test = base.extend<{ nodes: Nodes }>({
  nodes: async ({ coturn }, use) => {
    const nodes = new Nodes();
    try {
      await nodes.start({ ...coturn.settings, "calls.turn_urls": [coturn.url], "calls.relay_only": true });
      await use(nodes);
    } finally {
      await nodes.remove();
    }
  },
});

test("a relayed call reveals no address, and goes on while the leader is killed", async ({ nodes, join }) => {
  const [first, second] = [nodes.url(1), nodes.url(2)];
  for (const name of ["alice", "bob"])
    await new Api(first).call("account.register", { name, password: `${name}-demo` });
  const [alice, bob] = await Promise.all([join(first, "alice"), join(second, "bob")]);
  const both = [alice, bob];
  await alice.startChat("bob");
  await alice.button("Video call").click();
  await bob.button("Answer").click();
  for (const user of both) await user.receives("frames");
  const before = await Promise.all(both.map((user) => user.readStats()));

  await expect(() => nodes.promote(3)).toPass();
  await nodes.kill(3);
  // The browser reports a new network, which takes new credentials, an offer and an answer.
  await bob.page.evaluate(() => dispatchEvent(new Event("online")));
  for (const [index, user] of both.entries()) {
    const hasRestarted = async () =>
      ![undefined, before[index]!.generation].includes((await user.readStats()).generation);
    await expect.poll(hasRestarted).toBe(true);
    await user.receives("frames");
    expect(before[index]!.path).toEqual(["relay", "relay"]);
    await expect.poll(async () => (await user.readStats()).path).toEqual(["relay", "relay"]);
    expect(new Set(user.sent.match(/ typ \w+/g))).toEqual(new Set([" typ relay"]));
    expect(new Set(user.sent.match(/ raddr \S+/g))).toEqual(new Set([" raddr 0.0.0.0"]));
  }

  await alice.button("Hang up").click();
  await expect(bob.call).toBeHidden();
  await expect(alice.texts).toHaveText([/^Video call, \d+:\d\d$/]);
});
