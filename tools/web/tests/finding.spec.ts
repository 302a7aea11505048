import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";

for (const [size, options] of SIZES) {
  test(`a user asks to join a group, and finds people by a part of a name, at ${size} size`, async ({
    server,
    signIn,
  }) => {
    const group = await (await server.signIn("alice")).createGroup("Choir", []);
    await (await server.signIn("carol")).call("profile.set", { nickname: "Καρολίνα" });
    const [alice, bob] = await Promise.all([signIn("alice", options), signIn("bob", options)]);
    await bob.page.goto(`${server.url}/#/${group}`);
    await expect(bob.page.getByText("This chat is not available")).toBeVisible();
    await bob.button("Back").click();

    await alice.openChat("Choir");
    await alice.button("Details").click();
    await alice.page.getByRole("switch", { name: "Allow join requests" }).click();
    await alice.button("Link to the group").click();
    await bob.page.goto(await alice.dialog.getByRole("textbox").inputValue());
    await alice.dialog.getByRole("button", { name: "Close" }).click();

    const requests = alice.list("Join requests");
    await bob.button("Ask to join").click();
    await expect(requests).toHaveText([/@bob/]);
    await expect(bob.button("Withdraw request")).toBeVisible();
    await saveScreen(alice.page, `${size}-join-requests`);
    await saveScreen(bob.page, `${size}-join`);
    await bob.button("Withdraw request").click();
    await expect(requests).toHaveCount(0);
    await bob.button("Ask to join").click();
    await expect(bob.button("Withdraw request")).toBeVisible();
    await alice.button("Decline").click();
    await expect(requests).toHaveCount(0);
    await alice.button("Close").click();
    await bob.button("Ask to join").click();
    await expect(alice.button("Details")).toHaveAccessibleDescription("1");
    await alice.button("Details").click();
    await alice.button("Accept").click();
    await expect(bob.composer).toBeVisible();

    if (size === "phone") await bob.button("Back").click();
    await bob.page.getByRole("searchbox").fill("ali");
    await expect(bob.list("People")).toHaveText([/@alice/]);
    await bob.openTab("Contacts");
    await bob.page.getByRole("searchbox").fill("ΛΙΝ");
    await expect(bob.list("People")).toHaveText([/@carol/]);
    await saveScreen(bob.page, `${size}-people`);
    await bob.page.getByRole("searchbox").fill("nobody");
    await expect(bob.page.getByText("Nothing found")).toBeVisible();

    await bob.openTab("Chats");
    await bob.button("New group").click();
    await bob.dialog.getByLabel("Add by username").fill("@car");
    await bob.dialog.getByRole("checkbox", { name: "@carol" }).check();
    await bob.submitDialog("Create", { "Group name": "Duet" });
    await expect(bob.header).toContainText("2 members");
    if (size === "phone") await bob.button("Back").click();
    await bob.button("New chat").click();
    await bob.dialog.getByLabel("Username").fill("lic");
    await bob.dialog.getByRole("button", { name: "@alice" }).click();
    await expect(bob.header.getByRole("heading")).toHaveText("alice");
    await expect(bob.dialog).toBeHidden();
  });
}
