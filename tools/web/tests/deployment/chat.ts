// Two users chat through a deployment's public address, while another program restarts its nodes.
//
// That program sends a URL over the socket $STEPS for each exchange, and gets a line back when it has succeeded. The
// pages are never reloaded, and nothing that a user does is tried twice.

import { expect, test, type Browser } from "@playwright/test";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { watchForProblems } from "../support/fixtures.ts";
import { User } from "../support/user.ts";

/** Makes the first picture larger than the request bodies that nginx allows by default. */
const PADDING = Buffer.alloc(1 << 20);

interface Chat {
  users: [User, User];
  texts: string[];
}

test("two users exchange messages and pictures", async ({ browser }) => {
  const socket = connect(process.env.STEPS!);
  const chats = new Map<string, Chat>();
  const problems: string[] = [];
  for await (const url of createInterface(socket)) {
    if (!chats.has(url)) chats.set(url, await startChat(browser, url, chats.size, problems));
    await exchange(chats.get(url)!);
    expect(problems).toEqual([]);
    socket.write("done\n");
  }
});

async function startChat(browser: Browser, url: string, number: number, problems: string[]): Promise<Chat> {
  const register = async (name: string) => {
    const context = await browser.newContext({ reducedMotion: "reduce", viewport: { width: 900, height: 600 } });
    watchForProblems(context, url, problems);
    const user = new User(await context.newPage());
    await user.page.goto(url);
    const account = JSON.stringify({ name, password: `${name}-demo`, invite: process.env.INVITE });
    const post = async (body: string) =>
      (await fetch("v1/account.register", { method: "POST", headers: { "content-type": "application/json" }, body }))
        .status;
    expect(await user.page.evaluate(post, account)).toBe(200);
    await user.signIn(name);
    await expect(user.page.getByText("No chats yet")).toBeVisible();
    return user;
  };
  const [alice, bob] = await Promise.all([register(`alice${number}`), register(`bob${number}`)]);
  await alice.startChat(`bob${number}`);
  await alice.send("hello");
  await bob.openChat(`alice${number}`);
  return { users: [alice, bob], texts: ["hello"] };
}

async function exchange({ users, texts }: Chat): Promise<void> {
  const [asker, sender] = users;
  const [question, caption, name] = [`question ${texts.length}`, `answer ${texts.length}`, `${texts.length}.png`];
  await asker.send(question);
  await expect(sender.message(question)).toBeVisible();
  const picture = await sender.drawPicture(name);
  const tail = texts.length === 1 ? PADDING : Buffer.from(name);
  await sender.sendFile({ ...picture, buffer: Buffer.concat([picture.buffer, tail]) }, caption);
  const thumbnail = asker.message(caption).getByRole("img", { name });
  await expect(thumbnail).toHaveJSProperty("naturalWidth", 640);
  await thumbnail.click();
  await expect(asker.dialog.getByRole("img", { name: "Photo" })).toHaveJSProperty("naturalWidth", 900);
  await asker.button("Close").click();
  texts.push(question, caption);
  for (const user of users) await expect(user.texts).toHaveText(texts);
  users.reverse();
}
