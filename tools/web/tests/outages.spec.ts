import { expect, test } from "./support/fixtures.ts";

test("messages written while the server is dead arrive once and in order", async ({ server, signIn }) => {
  await (await server.signIn("alice")).befriend(await server.signIn("bob"));
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  await alice.startChat("bob");
  await alice.send("before");
  await bob.openChat("alice");
  await alice.send("in flight");
  await server.kill();

  await expect(alice.offlineBanner).toBeVisible();
  await alice.send("during 1");
  await alice.send("during 2");
  await expect(alice.mark("during 2")).toHaveAccessibleName("Sending");
  await server.start();

  await expect(alice.mark("during 2")).toHaveAccessibleName("Read");
  await bob.send("after");
  const expected = ["before", "in flight", "during 1", "during 2", "after"];
  for (const user of [alice, bob]) {
    await expect(user.texts).toHaveText(expected);
    await expect(user.offlineBanner).toBeHidden();
  }
  const api = await server.signIn("alice");
  expect(await api.readTexts(await api.openDirect("bob"))).toEqual(expected);
});

test("an offline user reloads, reads, searches and writes, and catches up later", async ({ signIn }) => {
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  await bob.startChat("alice");
  await bob.send("see you at the station");
  await bob.send("a mistake");
  await alice.openChat("bob");
  await expect(alice.texts).toHaveText(["see you at the station", "a mistake"]);
  await alice.page.evaluate(() => navigator.serviceWorker.ready);

  await alice.page.context().setOffline(true);
  await expect(alice.offlineBanner).toBeVisible();
  await alice.send("queued before the reload");
  await expect(alice.mark("queued before the reload")).toHaveAccessibleName("Sending");
  await alice.page.reload();
  await expect(alice.header.getByRole("heading")).toHaveText("bob");
  await expect(alice.offlineBanner).toBeVisible();
  await alice.send("queued after the reload");
  const queued = ["queued before the reload", "queued after the reload"];
  await expect(alice.texts).toHaveText(["see you at the station", "a mistake", ...queued]);
  await alice.sendFile(await alice.drawPicture("dawn.png"), "a queued picture");
  await alice.page.reload();
  await expect(alice.page.getByText("Waiting for a connection")).toBeVisible();
  await alice.send("after the picture");
  await alice.button("Search in this chat").click();
  await alice.page.keyboard.type("station");
  await expect(alice.page.locator("mark")).toHaveText("station");

  await bob.actOnMessage("a mistake", "Recall");
  await bob.submitDialog("Recall");
  await bob.send("sent meanwhile");
  await expect(bob.mark("sent meanwhile")).toHaveAccessibleName("Sent");
  await alice.page.context().setOffline(false);
  const expected = [
    "see you at the station",
    "This message was recalled",
    "sent meanwhile",
    ...queued,
    "a queued picture",
    "after the picture",
  ];
  for (const user of [alice, bob]) await expect(user.texts).toHaveText(expected);
});

test("signing in says so when the server cannot be reached", async ({ server, visit }) => {
  const user = await visit();
  await expect(user.button("Sign in")).toBeVisible();
  await server.kill();
  await user.signIn("alice");
  await expect(user.page.getByRole("alert")).toContainText("The server cannot be reached");
});
