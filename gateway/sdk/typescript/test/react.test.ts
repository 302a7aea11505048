// The hooks in Chromium, in the page that the documentation shows.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { type TestContext, after, test } from "node:test";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { type ReactNode, createElement } from "react";
import { MemoryStore, type Session, Watching, callAnonymously, login, textOf, toHex } from "skein-client";
import { SkeinProvider, useConversations, useSession, useTimeline } from "skein-client/react";
import { launchBrowser } from "./support/browser.js";
import { TestNode, eventually, listen, next } from "./support/node.js";

const browser = await launchBrowser();
const node = await TestNode.create("abuse.user_messages=off", "abuse.guests=true");
after(() => Promise.all([browser.close(), node.close()]));

function readChatPage(file: string): string {
  const code = /`chat\.jsx`.*?```jsx\n(.*?)\n```/s.exec(readFileSync(file, "utf8"))?.[1];
  assert.ok(code, `${file} has no chat.jsx`);
  return code;
}

/** Builds and opens a page. The test fails if that throws, or logs any error but the `expected` one. */
async function openPage(context: TestContext, source: string, expected?: RegExp): Promise<Page> {
  const contents = source.replaceAll("http://127.0.0.1:7401", node.url);
  const stdin = { contents, loader: "jsx", resolveDir: process.cwd() } as const;
  const { outputFiles } = await build({ stdin, bundle: true, jsx: "automatic", write: false });
  const site = createServer(({ url }, response) => {
    response.setHeader("content-type", `text/${url === "/chat.js" ? "javascript" : "html"}; charset=utf-8`);
    response.end(url === "/chat.js" ? outputFiles[0]?.text : '<script type="module" src="chat.js"></script>');
  });
  const page = await browser.newPage();
  const problems: string[] = [];
  page.on("pageerror", (error) => problems.push(String(error)));
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  context.after(async () => {
    await page.close();
    site.close();
    assert.deepEqual(
      problems.filter((problem) => !expected?.test(problem)),
      [],
    );
  });
  await page.goto(`http://127.0.0.1:${await listen(site)}`);
  return page;
}

async function signIn(name: string): Promise<Session> {
  return node.connect({ tokens: await login(node.url, { name, password: `${name}-demo` }) });
}

test("the README's chat page has at most 25 lines, and is that of REACT.md", () => {
  assert.ok(readChatPage("README.md").split("\n").length <= 25);
  assert.equal(readChatPage("README.md"), readChatPage("REACT.md"));
});

test("the README's chat page lists, names, pages, sends, and shows typing and read marks", async (context) => {
  const bob = await signIn("bob");
  await bob.call("profile.set", { nickname: "Robert" });
  const { conversation } = await bob.call("conversation.open", { name: "alice" });
  const sent = await Promise.all(Array.from({ length: 70 }, (_, n) => bob.send(conversation, `line ${n}`)));
  const page = await openPage(context, readChatPage("README.md"));
  const see = (text: string) => page.getByText(text, { exact: true }).waitFor();

  await page.getByRole("button", { name: "Robert (70)" }).click();
  await see("Robert: line 69");
  await see("Robert (0)");
  assert.equal(await page.getByRole("listitem").count(), 60);
  await page.getByRole("button", { name: "Older" }).click();
  await see("Robert: line 0");

  const arrival = next(bob, "message", (message) => textOf(message) === "hello");
  await page.getByRole("textbox").fill("hello");
  await page.keyboard.press("Enter");
  await arrival;
  await see("alice: hello delivered");
  await bob.markRead(conversation);
  await see("alice: hello read");

  // Typing is reported only while connected, and shown only briefly, so both users keep typing until it is seen.
  let isSeen = false;
  bob.on("typing", () => (isSeen = true));
  await eventually(() =>
    page
      .getByRole("textbox")
      .pressSequentially("h")
      .then(() => isSeen),
  );
  await eventually(async () => {
    await bob.call("conversation.typing", { conversation }).catch(() => undefined);
    return page.getByText("Robert typing…").isVisible();
  });
  await bob.call("message.recall", { conversation, seqId: sent[69]?.seqId });
  await page.getByText("line 69").waitFor({ state: "detached" });
});

test("a streamed reply grows, and another user never sees it, also in strict mode", async (context) => {
  const carol = await signIn("carol");
  const { user: bot } = await carol.call("bot.create", { name: "helper" });
  const { apiKey } = await carol.call("bot.key", { bot, name: "test", scopes: ["read", "send"] });
  const { conversation } = await carol.call("conversation.open", { user: bot });
  await carol.send(conversation, "a question");
  const tokens = await callAnonymously(node.url, "bot.login", { apiKey });
  const stream = await (await node.open({ tokens, store: new MemoryStore() })).openStream(conversation);
  const page = await openPage(
    context,
    `import { StrictMode, useState } from "react";
    import { createRoot } from "react-dom/client";
    import { login } from "skein-client";
    import { SkeinProvider, useSession, useTimeline } from "skein-client/react";
    function Chat({ name }) {
      const { session, status } = useSession();
      const { messages } = useTimeline("${toHex(conversation)}");
      if (name !== "carol" && (messages.length > 0 || session?.user.name === "carol")) throw new Error("a leak");
      return <><p>{session?.user.name} {status.state}</p>{messages.map((m) => <p key={m.key}>{m.text} {m.stream}</p>)}</>;
    }
    function App() {
      const [name, setName] = useState("carol");
      const url = "http://127.0.0.1:7401";
      return <SkeinProvider url={url} user={{ name }} fetchTokens={() => login(url, { name, password: name + "-demo" })}>
        <button onClick={() => setName("bob")}>Switch</button><Chat name={name} />
      </SkeinProvider>;
    }
    createRoot(document.body.appendChild(document.createElement("main"))).render(<StrictMode><App /></StrictMode>);`,
  );
  const see = (text: string) => page.getByText(text, { exact: true }).waitFor();
  stream.append("An");
  await see("An open");
  stream.append(" answer");
  await see("An answer open");
  await stream.finish();
  await see("An answer finished");
  await page.getByRole("button").click();
  await see("bob online");
});

/** A page that prints what the hooks return. `show` renders it again with other props. */
const PRINTING_PAGE = `import { createRoot } from "react-dom/client";
  import { login } from "skein-client";
  import { SkeinProvider, useConversations, useSession, useTimeline } from "skein-client/react";
  function Chat({ id }) {
    const { session, status } = useSession();
    const { conversations, unread } = useConversations();
    const { messages, loading, error, send } = useTimeline(id, { markRead: false });
    Object.assign(window, { session, send });
    return <>
      <p>{session?.user.name} {status.state} {status.error?.message}</p>
      <p>chats: {conversations.map((c) => c.title).sort().join()}; {unread > 0 ? "some" : "none"} unread</p>
      <p>messages: {loading ? "loading" : error?.message ?? messages.map((m) => m.text).join()}.</p>
    </>;
  }
  const root = createRoot(document.body.appendChild(document.createElement("main")));
  window.show = ({ url = "http://127.0.0.1:7401", name, password = name + "-demo", user = { name }, id }) => root.render(
    <SkeinProvider url={url} user={user} fetchTokens={() => login(url, { name, password })}><Chat id={id} /></SkeinProvider>,
  );`;

async function openPrintingPage(context: TestContext, expected?: RegExp) {
  const page = await openPage(context, PRINTING_PAGE, expected);
  const show = (props: object) => page.evaluate(`show(${JSON.stringify(props)})`);
  return { page, show, see: (text: string | RegExp) => page.getByText(text, { exact: true }).waitFor() };
}

/** Registers a user who has one unread message, from bob. */
async function registerReader(name: string): Promise<{ name: string; id: string }> {
  await callAnonymously(node.url, "account.register", { name, password: `${name}-demo` });
  const bob = await signIn("bob");
  const { conversation } = await bob.call("conversation.open", { name });
  await bob.send(conversation, "a secret");
  return { name, id: toHex(conversation) };
}

test("a wrong prop or conversation id is reported, and leaves the page standing", async (context) => {
  const { name, id } = await registerReader("dora");
  const { show, see } = await openPrintingPage(context);
  await show({ name, user: name });
  await see(/closed `user` must be/);
  await show({ name, user: { id: null, name }, id: null });
  await see("dora online");
  await see("messages: .");
  await show({ name, id: "general" });
  await see(/messages: .*32 hexadecimal digits/);
  await show({ name, id: id.toUpperCase() });
  await see("messages: a secret.");
  await show({ name, user: { id: null, name }, id: "" });
  await see("messages: .");
  await show({ name: "bob", user: { id: null, name: "bob" } });
  await see("bob online");
});

test("the end of a sign-in takes received messages off the page, and leaves unsent ones", async (context) => {
  const props = await registerReader("erin");
  const { page, show, see } = await openPrintingPage(context);
  await show(props);
  await see("messages: a secret.");
  await page.evaluate(`send("x".repeat(100_000)).then(() => undefined)`);
  await (await signIn("erin")).call("account.signout", { others: true });
  await see(/^messages: x+\.$/);
  await see("chats: ; none unread");

  await show(await registerReader("finn"));
  await see("messages: a secret.");
  await page.evaluate("session.signOut()");
  await see("messages: .");
  await see("chats: ; none unread");
});

test("another server has its own store, and a first visit waits for it to come up", async (context) => {
  const other = await TestNode.create();
  context.after(() => other.close());
  await other.kill();
  const { show, see } = await openPrintingPage(context, /ERR_CONNECTION_REFUSED|response code: 503/);
  await show({ name: "carol", password: "not hers" });
  await see(/^\s*closed /);
  await show({ name: "alice" });
  await see("alice online");
  await show({ name: "alice", url: other.url });
  await see(/^\s*offline /);
  await see("chats: ; none unread");
  await other.start();
  await see("alice online");
  await see(/^chats: welcome;/);
});

test("the hooks render empty values on a server", () => {
  type Renderer = { renderToString: (page: ReactNode) => string };
  const { renderToString } = createRequire(import.meta.url)("react-dom/server") as Renderer;
  const Chat = () => [useSession().status.state, useConversations().unread, useTimeline("0".repeat(32)).loading].join();
  const fetchTokens = () => assert.fail("a server render opens no session");
  const page = createElement(SkeinProvider, { url: node.url, fetchTokens }, createElement(Chat));
  assert.equal(renderToString(page), "connecting,0,true");
});

test("REACT.md's room page serves a guest and a user, also in strict mode", async (context) => {
  const [tokens, owner] = await Promise.all([node.register(), node.connect()]);
  const { conversation } = await owner.call("group.create", { name: "Launch" });
  await owner.call("group.set", { conversation, set: { watching: Watching.ANYONE, watchersPost: true } });
  await owner.send(conversation, "welcome");
  const example = /`room\.jsx`.*?```jsx\n(.*?)\n```/s.exec(readFileSync("REACT.md", "utf8"))?.[1] ?? "";
  const [id, url] = [toHex(conversation), node.url];
  const page = await openPage(
    context,
    `${example}
    import { StrictMode } from "react";
    import { createRoot } from "react-dom/client";
    import { SkeinProvider } from "skein-client/react";
    createRoot(document.body.appendChild(document.createElement("main"))).render(
      <StrictMode>
        <div id="guest"><LiveRoom id="${id}" guestUrl="${url}" /></div>
        <div id="wrong"><LiveRoom id="general" guestUrl="${url}" /></div>
        <SkeinProvider url="${url}" tokens={{ user: "${tokens.user}", accessToken: "${tokens.accessToken}" }}>
          <div id="user"><LiveRoom id="${id}" /></div>
        </SkeinProvider>
      </StrictMode>,
    );`,
  );
  const see = (part: string, text: string) => page.locator(`#${part}`).getByText(text).waitFor();
  await see("wrong", "32 hexadecimal digits");
  await see("guest", `${owner.user.name}: welcome`);
  await page.locator("#user input").fill("hello");
  await page.keyboard.press("Enter");
  for (const part of ["guest", "user"]) await see(part, `${tokens.name}: hello`);
  assert.equal(await page.locator("#guest input").count(), 0);
  await owner.call("group.set", { conversation, set: { watching: Watching.USERS } });
  await see("guest", "Ended: ");
  await see("user", "Launch");
});

test("a thread's timeline shows its root and replies, and sends into the thread", async (context) => {
  const [tokens, bob] = await Promise.all([node.register(), node.connect()]);
  const { conversation } = await bob.call("conversation.open", { user: tokens.user });
  const { seqId } = await bob.send(conversation, "root");
  await bob.send(conversation, "elsewhere");
  await bob.send(conversation, { content: "first", extras: { thread: seqId } });
  const page = await openPage(
    context,
    `import { createRoot } from "react-dom/client";
    import { SkeinProvider, useConversations, useTimeline } from "skein-client/react";
    function Thread() {
      const { messages, send } = useTimeline("${toHex(conversation)}", { thread: ${seqId}n });
      const texts = messages.map((m) => m.text + (m.replies ? "+" + m.replies.count : ""));
      return <button onClick={() => send("second")}>{texts.join()} ({useConversations().unread})</button>;
    }
    createRoot(document.body.appendChild(document.createElement("main"))).render(
      <SkeinProvider url="${node.url}" tokens={{ user: "${tokens.user}", accessToken: "${tokens.accessToken}" }}>
        <Thread />
      </SkeinProvider>,
    );`,
  );
  // The message outside the thread has not been seen, so the read cursor stays.
  await page.getByText("root+1,first (3)").click();
  await page.getByText("root+2,first,second").waitFor();
});
