import { randomBytes } from "node:crypto";
import { readFile } from "node:fs/promises";
import { expect, test } from "./support/fixtures.ts";
import { User } from "./support/user.ts";

test.use({ settings: { "limits.media_bytes": "4MiB" } });

test("a picture arrives with its caption, opens large, and can be forwarded", async ({ signIn }) => {
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  await alice.startChat("bob");
  await alice.sendFile(await alice.drawPicture("dawn.png"), "this morning");
  await bob.openChat("alice");
  await bob.message("this morning").getByRole("img", { name: "dawn.png" }).click();
  await expect(bob.dialog.getByRole("img", { name: "Photo" })).toHaveJSProperty("naturalWidth", 900);
  await bob.page.keyboard.press("Escape");

  await bob.actOnMessage("this morning", "Forward");
  await bob.dialog.getByRole("button", { name: "welcome" }).click();
  const carol = await signIn("carol");
  await carol.openChat("welcome");
  await expect(carol.timeline.getByRole("img", { name: "dawn.png" })).toHaveJSProperty("naturalWidth", 640);
});

test("a file shows its progress, and is downloaded unchanged", async ({ signIn }) => {
  const [alice, bob] = await Promise.all([signIn("alice"), signIn("bob")]);
  const file = { name: "报告 2.bin", mimeType: "application/octet-stream", buffer: randomBytes(3_000_000) };
  const network = await alice.page.context().newCDPSession(alice.page);
  const limitUploads = (uploadThroughput: number) =>
    network.send("Network.emulateNetworkConditions", {
      offline: false,
      latency: 0,
      downloadThroughput: -1,
      uploadThroughput,
    });
  await network.send("Network.enable");
  await alice.startChat("bob");

  await limitUploads(50_000);
  await alice.sendFile({ ...file, name: "mistake.bin" });
  await alice.button("Cancel the upload of mistake.bin").click();
  await alice.sendFile(file);
  const progress = alice.page.getByRole("progressbar", { name: "Uploading 报告 2.bin" });
  await expect
    .poll(() => progress.evaluate((bar: HTMLProgressElement) => bar.position > 0 && bar.position < 1))
    .toBe(true);
  await limitUploads(-1);

  await bob.openChat("alice");
  await expect(bob.timeline.getByRole("article")).toHaveText([/报告 2.bin3 MB/]);
  const [download] = await Promise.all([bob.page.waitForEvent("download"), bob.button("报告 2.bin 3 MB").click()]);
  expect(download.suggestedFilename()).toBe(file.name);
  expect((await readFile(await download.path())).equals(file.buffer)).toBe(true);
});

test("a file that is too large says so, and does not hold up the next", async ({ signIn }) => {
  const alice = await signIn("alice");
  await alice.openChat("welcome");
  const makeFile = (name: string, size: number) => ({ name, mimeType: "text/plain", buffer: Buffer.alloc(size) });
  await alice.chooseFiles("Attach files", makeFile("large.txt", 5_000_000), makeFile("empty.txt", 0));
  await alice.submitDialog("Send");
  await expect(alice.page.getByRole("alert")).toHaveText("This is larger than the server accepts.");
  await expect(alice.timeline.getByRole("article")).toHaveText([/empty.txt0 B/]);
});

test("files also work when the page's host name differs from the node's own", async ({ browser, server }) => {
  const alice = new User(await browser.newPage());
  await alice.page.goto(server.url.replace("127.0.0.1", "localhost"));
  await alice.signIn("alice");
  await alice.openChat("welcome");
  await alice.sendFile(await alice.drawPicture("dawn.png"));
  await expect(alice.timeline.getByRole("img", { name: "dawn.png" })).toHaveJSProperty("naturalWidth", 640);
  await alice.page.close();
});
