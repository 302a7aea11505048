import axe from "axe-core";
import { readFile } from "node:fs/promises";
import { expect, PHONE, test } from "./support/fixtures.ts";
import { checkScreen } from "./support/screen.ts";
import type { User } from "./support/user.ts";

const FILE = { name: "route.txt", mimeType: "text/plain", buffer: Buffer.from("north ".repeat(12_000)) };

test("two users encrypt their chat, and a new device reads it with the recovery key", async ({
  server,
  signIn,
  visit,
}) => {
  const [alice, bob] = [await signIn("alice"), await signIn("bob")];
  await alice.page.evaluate(axe.source);
  await alice.startChat("bob");
  await alice.send("in the clear");
  const loaded = () => performance.getEntriesByType("resource").filter(({ name }) => name.includes("/keys.")).length;
  expect(await alice.page.evaluate(loaded)).toBe(0);

  await alice.button("Details").click();
  await alice.button("Turn on encryption").click();
  await expect(alice.dialog.getByRole("status", { name: "Recovery key" })).toBeVisible();
  await checkScreen(alice.page, "desktop-recovery-key");
  await saveNewKey(alice);
  await alice.button("Turn on").click();
  await expect(alice.dialog.getByRole("alert")).toContainText("has to set up encryption first");
  await bob.openTab("Settings");
  await bob.button("Encryption").click();
  const key = await saveNewKey(bob);
  await expect(bob.list("Devices")).toHaveText([/This device/]);
  await bob.page.keyboard.press("Escape");
  await alice.submitDialog("Turn on");
  await alice.send("only for us");
  await alice.sendFile(FILE, "the way");

  await bob.openTab("Chats");
  await bob.openChat("alice");
  await expect(bob.texts.last()).toHaveText("the way");
  await expect(bob.message("in the clear").getByRole("img", { name: "Not encrypted" })).toBeVisible();
  await expect(bob.header.getByRole("img", { name: "End-to-end encrypted" })).toBeVisible();
  await bob.button("Search in this chat").click();
  await bob.page.getByRole("searchbox").last().fill("only");
  await expect(bob.list("Messages")).toHaveText([/only for us/]);

  const phone = await signIn("bob", PHONE);
  await phone.page.evaluate(axe.source);
  await phone.openChat("alice");
  await expect(phone.texts.last()).toHaveText("Encrypted message, waiting for its key");
  await checkScreen(phone.page, "phone-encrypted-locked");
  const otherTab = await phone.duplicateTab();
  await expect(otherTab.texts.last()).toHaveText("Encrypted message, waiting for its key");
  await phone.page.bringToFront();
  await phone.button("Enter recovery key").click();
  await phone.dialog.getByLabel("Recovery key").fill(key.slice(1));
  await phone.button("Confirm").click();
  await expect(phone.dialog.getByRole("alert")).toContainText("mistyped");
  await phone.dialog.getByLabel("Recovery key").fill(key.toLowerCase());
  await phone.button("Confirm").click();
  await expect(phone.list("Devices")).toHaveCount(2);
  await phone.page.keyboard.press("Escape");
  await expect(phone.message("only for us")).toBeVisible();
  await expect(otherTab.message("only for us")).toBeVisible();
  await otherTab.page.close();
  const [download] = await Promise.all([phone.page.waitForEvent("download"), phone.button(/route\.txt/).click()]);
  expect(await readFile(await download.path())).toEqual(FILE.buffer);

  const broken = await visit({ serviceWorkers: "block" });
  await broken.page.route("**/keys.wasm", (route) => route.fulfill({ status: 404 }));
  await broken.signIn("bob");
  await expect(broken.page.getByRole("alert")).toContainText("keys.wasm answered 404");
  await broken.page.close();

  await phone.actOnMessage("the way", "Report message");
  await phone.dialog.getByRole("combobox", { name: "Reason" }).selectOption({ label: "Fraud or a scam" });
  await phone.submitDialog("Send report");
  const { page: admin } = await visit();
  await admin.goto(`${server.url}/admin`);
  await admin
    .getByLabel("Service key")
    .fill(server.runAsAdmin(["service-key", "create", "ops", "--scope", "operator,reports"]));
  await admin.keyboard.press("Enter");
  await admin.getByRole("navigation").getByRole("link", { name: "Reports" }).click();
  await admin.getByRole("link", { name: "message report 1" }).click();
  await expect(admin.getByRole("region", { name: "Messages around it" })).toContainText("An encrypted message");
  await admin.getByRole("button", { name: /route\.txt/ }).click();
  const link = await admin.getByRole("link", { name: "Download the encrypted file" }).getAttribute("href");
  const sealed = await admin.request.get(new URL(link ?? "", admin.url()).href);
  await admin.getByLabel("Then choose it here").setInputFiles({ ...FILE, buffer: await sealed.body() });
  const [disclosed] = await Promise.all([
    admin.waitForEvent("download"),
    admin.getByRole("button", { name: "Decrypt and save" }).click(),
  ]);
  expect(await readFile(await disclosed.path())).toEqual(FILE.buffer);

  await replaceKey(bob);
  await bob.send("with a new key");
  await expect(alice.page.getByRole("alert")).toContainText("has changed");
  await checkScreen(alice.page, "desktop-encrypted");
  await alice.page.getByRole("alert").getByRole("button", { name: "Safety number" }).click();
  await expect(alice.dialog.getByRole("status")).toHaveText(/^(\d{5} ?){12}$/);
  await checkScreen(alice.page, "desktop-safety-number");
  await alice.submitDialog("They match");
  await expect(alice.page.getByRole("alert")).toBeHidden();

  await replaceKey(bob);
  await alice.composer.fill("after consent");
  await alice.composer.press("Enter");
  await expect(alice.page.getByText("Check it before you send")).toBeVisible();
  await alice.page.getByRole("alert").getByRole("button", { name: "Safety number" }).click();
  await alice.submitDialog("Go on without comparing");
  await expect(bob.texts.last()).toHaveText("after consent");
  await expect(alice.page.getByRole("alert")).toBeHidden();

  await alice.actOnMessage("only for us", "Forward");
  await alice.dialog.getByRole("button", { name: "welcome" }).click();
  await expect(alice.dialog).toContainText("the server will be able to read this message");
  await alice.submitDialog("Forward");
  await expect(alice.chatRow("welcome")).toContainText("only for us");
});

async function replaceKey(user: User): Promise<void> {
  await user.openTab("Settings");
  await user.button("Encryption").click();
  await user.button("Replace recovery key").click();
  await user.button("Replace recovery key").click();
  await saveNewKey(user, "bob-demo");
  await expect(user.dialog).toBeHidden();
}

async function saveNewKey(user: User, password?: string): Promise<string> {
  const key = await user.dialog.getByRole("status", { name: "Recovery key" }).innerText();
  await user.button("Next").click();
  if (password) await user.dialog.getByLabel("Current password").fill(password);
  await user.dialog.getByLabel("Recovery key", { exact: true }).fill("I will save it later");
  await user.button("Confirm").click();
  await expect(user.dialog.getByRole("alert")).toHaveText("This is not the key that was shown.");
  await user.dialog.getByLabel("Recovery key", { exact: true }).fill(key);
  await user.button("Confirm").click();
  return key;
}
