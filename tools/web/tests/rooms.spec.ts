import axe from "axe-core";
import { expect, SIZES, test } from "./support/fixtures.ts";
import { checkScreen } from "./support/screen.ts";
import type { Api, Server } from "./support/server.ts";
import type { User } from "./support/user.ts";

const [USERS, ANYONE] = [2, 3];

async function createRoom(server: Server, set: object): Promise<{ host: Api; conversation: string }> {
  const host = await server.signIn("alice");
  const conversation = await host.createGroup("Launch day", []);
  await host.call("group.set", { conversation, set });
  return { host, conversation };
}

function openRoom({ page }: User, conversation: string) {
  return page.goto(new URL(`#/room/${conversation.replaceAll("-", "")}`, page.url()).href);
}

test.describe("with guests", () => {
  test.use({ settings: { "abuse.guests": "true" } });

  for (const [size, options] of SIZES) {
    test(`a guest watches, signs in and posts, at ${size} size`, async ({ server, visit }) => {
      const set = { watching: ANYONE, watchers_post: true, slow_seconds: 600, description: "Questions are welcome" };
      const { host, conversation } = await createRoom(server, set);
      const seq_id = await host.send(conversation, "We start in <b>five</b> minutes");
      const viewer = await visit(options);
      const { page } = viewer;
      await page.evaluate(axe.source);
      await openRoom(viewer, conversation);
      await expect(viewer.header).toContainText("Launch day");

      const { buffer } = await viewer.drawPicture("pad.png");
      const media = [await host.upload(conversation, "pad.png", "image/png", buffer)];
      const picture = await host.send(conversation, { kind: 3, extras: { media } });
      await host.call("message.react", { conversation, seq_id, reaction: "🚀" });
      await (
        await server.signIn("carol")
      ).send(conversation, { content: "Good luck!", extras: { reply_to: { seq_id } } });
      await expect(viewer.texts).toHaveText(["We start in <b>five</b> minutes", "Good luck!"]);
      await expect(viewer.timeline).toContainText("🚀 1");
      await expect(viewer.timeline).toContainText("Sign in to see the attachment");
      await expect(viewer.composer).toBeHidden();
      await checkScreen(page, `${size}-room-guest`);

      await viewer.button("Sign in").click();
      await viewer.signIn("bob");
      await viewer.composer.fill("Is it on time?");
      await viewer.button("Send").click();
      await expect(viewer.message("Is it on time?")).toBeVisible();
      await expect(viewer.composer).toHaveValue("");
      await viewer.composer.fill("And the weather?");
      await viewer.button("Send").click();
      await expect(page.getByRole("alert")).toContainText("slow mode");
      await expect(viewer.composer).toHaveValue("And the weather?");
      await expect(viewer.timeline.getByRole("img", { name: "pad.png" })).toBeVisible();
      await expect(viewer.chatRow("Launch day")).toHaveCount(0);
      await checkScreen(page, `${size}-room-user`);

      await viewer.timeline.getByRole("img", { name: "pad.png" }).click();
      await expect(viewer.dialog).toBeVisible();
      await host.call("message.recall", { conversation, seq_id: picture });
      await expect(viewer.dialog).toBeHidden();
      await host.call("group.ban", { conversation, users: [(await server.signIn("bob")).user] });
      await expect(page.getByText("You are banned from this room")).toBeVisible();
    });
  }

  test("the owner opens a room from the group's details, shares its link, and closes it", async ({
    server,
    signIn,
    visit,
  }) => {
    await (await server.signIn("alice")).createGroup("Launch day", []);
    const [alice, guest] = await Promise.all([signIn("alice"), visit()]);
    await alice.page.evaluate(axe.source);
    const choose = async (audience: string) => {
      await alice.button(/^Who may watch/).click();
      await alice.dialog.getByRole("radio", { name: audience }).check();
      if (audience === "Anyone") await checkScreen(alice.page, "desktop-room-audience");
      await alice.submitDialog("Save");
      await expect(alice.button(`Who may watch: ${audience}`)).toBeVisible();
    };
    await alice.openChat("Launch day");
    await alice.button("Details").click();
    await choose("Users");
    await alice.page.getByRole("switch", { name: "Watchers may post" }).click();
    await alice.button("Link to the room").click();
    await guest.page.goto(await alice.dialog.getByRole("textbox").inputValue());
    await alice.page.keyboard.press("Escape");
    await expect(guest.page.getByText("If it is for signed-in users")).toBeVisible();

    await choose("Anyone");
    await guest.button("Try again").click();
    await alice.send("Hello, world");
    await expect(guest.texts).toHaveText(["Hello, world"]);
    await choose("Nobody");
    await expect(guest.page.getByText("This room has been closed")).toBeVisible();
    await expect(guest.texts).toHaveCount(0);
    await expect(alice.timeline.locator(".notice")).toHaveText([
      "You created the group",
      "You let all signed-in users watch the group",
      "You let watchers post",
      "You let anyone watch the group",
      "You closed the group to watchers",
    ]);
  });
});

test.describe("without guests", () => {
  test.use({ settings: { "abuse.watch_records": "1/1h" } });

  test("a visitor signs in to watch, and is told how much a fast room has skipped", async ({ server, visit }) => {
    const { host, conversation } = await createRoom(server, { watching: USERS, watchers_post: true });
    const viewer = await visit();
    await viewer.page.evaluate(axe.source);
    await openRoom(viewer, conversation);
    await expect(viewer.page.getByText("Sign in to watch this room")).toBeVisible();
    await checkScreen(viewer.page, "desktop-room-ended");
    await viewer.button("Sign in").click();
    await viewer.signIn("bob");
    await expect(viewer.composer).toBeVisible();

    await (await server.signIn("carol")).send(conversation, ...Array.from({ length: 20 }, (_, n) => `cheer ${n}`));
    await expect(viewer.texts.last()).toHaveText("cheer 19");
    await expect(viewer.timeline).toContainText(/\d+ updates skipped/);
    await host.call("group.set", { conversation, set: { watchers_post: false } });
    await expect(viewer.page.getByText("Watchers cannot write in this room.")).toBeVisible();
  });
});
