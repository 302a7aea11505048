// The package as a user installs it.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { login, textOf } from "skein-client";
import { TestNode, next } from "./support/node.js";
import { readExample } from "./support/readme.js";

const run = promisify(execFile);
const cwd = await mkdtemp(join(tmpdir(), "skein-quickstart-"));
const node = await TestNode.create();
after(() => Promise.all([node.close(), rm(cwd, { recursive: true })]));

const install = (name: string) => run("npm", ["install", "--prefer-offline", "--no-audit", name], { cwd });
const saveExample = (file: string) => writeFile(join(cwd, file), readExample(file, node.url));

const packed = await run("npm", ["pack", "--ignore-scripts", "--silent", "--pack-destination", cwd]);
await writeFile(join(cwd, "package.json"), "{}");
await install(`./${packed.stdout.trim()}`);
await saveExample("create-bot.mjs");
const env = { ...process.env, BOT_KEY: (await run("node", ["create-bot.mjs"], { cwd })).stdout.trim() };

test("the README's quickstart has at most 20 lines, and runs from the packed package", async () => {
  assert.ok(readExample("quickstart.mjs", node.url).split("\n").length <= 20);
  await saveExample("quickstart.mjs");
  const { stdout } = await run("node", ["quickstart.mjs", node.url], { cwd });
  assert.equal(stdout, "bob received: hello\n");
});

test("the README's bot answers each message once across a restart", async (context) => {
  await saveExample("bot.mjs");
  const carol = await node.connect({ tokens: await login(node.url, { name: "carol", password: "carol-demo" }) });
  const { conversation } = await carol.call("conversation.open", { name: "shop" });
  for (const order of ["tea", "milk"]) {
    await carol.send(conversation, order);
    const bot = spawn("node", ["bot.mjs"], { cwd, env, stdio: "inherit" });
    context.after(() => bot.kill("SIGKILL"));
    await next(carol, "message", (message) => textOf(message) === `carol ordered ${order}`);
    bot.kill("SIGKILL");
    await once(bot, "exit");
  }
  const { records } = await carol.call("message.history", { conversation });
  assert.deepEqual(records.map(textOf), ["tea", "carol ordered tea", "milk", "carol ordered milk"]);
});

test("the README's search prints its matches", async () => {
  const bob = await node.connect({ tokens: await login(node.url, { name: "bob", password: "bob-demo" }) });
  await bob.send((await bob.call("conversation.open", { name: "alice" })).conversation, "à Zürich");
  await saveExample("search.mjs");
  assert.equal((await run("node", ["search.mjs", "zurich"], { cwd })).stdout, "à Zürich [ 'Zürich' ]\n");
});

test("the README's stream sends its input", async () => {
  await saveExample("stream.mjs");
  const running = run("node", ["stream.mjs"], { cwd, env });
  running.child.stdin?.write("tea");
  running.child.stdout?.once("data", () => running.child.stdin?.end(", milk"));
  assert.match((await running).stdout, /^open: tea\n(.*\n)?finished: tea, milk\n$/);
});
