// The fixtures fail these tests if a script opens a dialog box, violates the policy or requests another origin.

import { expect, PHONE, test } from "./support/fixtures.ts";

const MARKUP = `<img src=x onerror=alert(1)>"'&amp;`;

test("the page is served under a strict Content-Security-Policy", async ({ server }) => {
  const policy = (await fetch(server.url)).headers.get("content-security-policy");
  expect(policy).toMatch(/default-src 'none'.*script-src 'self' 'wasm-unsafe-eval';/);
  expect(policy?.replace("'wasm-unsafe-eval'", "")).not.toMatch(/unsafe|\*/);
});

test("markup in names, messages and file names stays text", async ({ server, signIn }) => {
  const [aliceApi, bobApi] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
  const avatar = `${server.url}/avatar.png`;
  await aliceApi.call("profile.set", { nickname: `nick ${MARKUP}`, bio: `bio ${MARKUP}`, avatar });
  await aliceApi.call("friend.request", { user: bobApi.user, greeting: `greeting ${MARKUP}` });
  const conversation = await aliceApi.createGroup(`group ${MARKUP}`, [bobApi]);
  await aliceApi.call("group.set", { conversation, set: { description: `description ${MARKUP}`, avatar } });
  const texts = [MARKUP, "<script>alert(1)</script>", "<style>*{display:none}</style>", "${alert(1)} $& {{1+1}}"];
  const seq_id = await aliceApi.send(conversation, ...texts);
  await aliceApi.call("message.react", { conversation, seq_id, reaction: "<b>x</b>" });

  const bob = await signIn("bob");
  await bob.openChat(`group ${MARKUP}`);
  await expect(bob.texts).toHaveText(texts);
  await expect(bob.button("<b>x</b> 1")).toBeVisible();
  await bob.sendFile({ name: `file ${MARKUP}.html`, mimeType: "text/html", buffer: Buffer.from(MARKUP) });
  await bob.button("Details").click();
  await bob.openTab("Contacts");
  for (const field of ["nick", "greeting", "description", "file"]) {
    await expect(bob.page.getByText(`${field} ${MARKUP}`).first()).toBeVisible();
  }
  await bob.button("Search in this chat").click();
  await bob.page.keyboard.type("<script>alert(");
  await expect(bob.page.locator(".excerpt")).toHaveText("<script>alert(1)</script>");
  await expect(bob.page.locator("mark")).toHaveText(["script>alert"]);
  await expect(bob.page.locator("body").locator("img, script, style, b")).toHaveCount(0);
});

test("only http and https addresses become links, and each shows where it leads", async ({ signIn }) => {
  const alice = await signIn("alice");
  await alice.openChat("welcome");
  await alice.send("javascript:alert(1) data:text/html,hi [text](javascript:alert(1)) http://[");
  await alice.send('(see https://example.org/a?b=1&c), https://example.org/"onclick="alert(1)');
  await alice.send("请看https://example.org/文档。 https://example.org/\u202egpj.exe");
  const links = alice.timeline.getByRole("link");
  const addresses = [
    "https://example.org/a?b=1&c",
    "https://example.org/",
    "https://example.org/文档",
    "https://example.org/",
  ];
  await expect(links).toHaveText(addresses);
  for (const [index, address] of addresses.entries()) {
    await expect(links.nth(index)).toHaveAttribute("href", address);
    await expect(links.nth(index)).toHaveAttribute("rel", "noopener noreferrer");
  }
});

test("an SVG or a false picture is offered as a download, and never rendered", async ({ signIn }) => {
  const alice = await signIn("alice");
  await alice.openChat("welcome");
  const buffer = Buffer.from('<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)"/>');
  await alice.sendFile({ name: "drawing.svg", mimeType: "image/svg+xml", buffer });
  await alice.sendFile({ name: "false.png", mimeType: "image/png", buffer });
  for (const name of ["drawing.svg", "false.png"]) {
    const card = alice.timeline.getByTitle(`Download ${name}`);
    await expect(alice.timeline.getByRole("img", { name: "Sent" })).toHaveCount(2);
    const [download] = await Promise.all([alice.page.waitForEvent("download"), card.click()]);
    expect(download.suggestedFilename()).toBe(name);
  }
  await expect(alice.timeline.locator("img")).toHaveCount(0);
});

test("very long words and names stay inside a phone's screen", async ({ server, signIn }) => {
  const [aliceApi, bobApi] = await Promise.all([server.signIn("alice"), server.signIn("bob")]);
  await aliceApi.call("profile.set", { nickname: "N".repeat(60) });
  const title = "G".repeat(120);
  const conversation = await aliceApi.createGroup(title, [bobApi]);
  const reply = { content: "\u202eright to left", extras: { reply_to: { seq_id: 2 } } };
  await aliceApi.send(conversation, "W".repeat(16_000), `Z${"\u0301".repeat(500)}`, reply);

  const bob = await signIn("bob", PHONE);
  await bob.openChat(title);
  await expect(bob.texts).toHaveCount(3);
  await expect(bob.button("Details")).toBeInViewport({ ratio: 1 });
  for (const bubble of await bob.timeline.locator(".bubble").all()) {
    const { x, width } = (await bubble.boundingBox())!;
    expect(x + width).toBeLessThanOrEqual(PHONE.viewport.width);
  }
});
