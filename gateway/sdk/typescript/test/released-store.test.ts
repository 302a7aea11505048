// Reads a store that release 0.3.0 wrote. The file must never be written again.
//
// All kinds of store hold the same keys and values, so this also pins what a browser keeps in IndexedDB.

import assert from "node:assert/strict";
import { copyFile, mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Session, textOf } from "skein-client";
import { SqliteStore } from "skein-client/sqlite";
import { listen } from "./support/node.js";

test("a store of release 0.3.0 keeps its user, conversations, history and queue", async (context) => {
  const directory = await mkdtemp(join(tmpdir(), "skein-released-"));
  await copyFile(new URL("../test/store-0.3.sqlite", import.meta.url), join(directory, "store"));
  const store = await SqliteStore.open(join(directory, "store"));
  const refusing = createServer((socket) => socket.destroy()).unref();
  const session = await Session.open({ url: `http://127.0.0.1:${await listen(refusing)}`, store });
  context.after(async () => {
    await session.close();
    await store.close();
    await rm(directory, { recursive: true });
  });

  const { conversation, peer } = (await session.conversations())[0] ?? assert.fail("no conversation");
  assert.deepEqual([session.user.name, (await session.profile(peer))?.name], ["user-1", "user-2"]);
  assert.deepEqual((await session.history(conversation)).records.map(textOf), ["καλημέρα κόσμε", "明天北京见"]);
  assert.deepEqual((await session.search("北京")).map(textOf), ["明天北京见"]);
  const { message, files } = session.pending()[0] ?? assert.fail("no queued message");
  assert.equal(new TextDecoder().decode(message.content), "still queued");
  assert.deepEqual(files, [{ name: "notes.txt", type: "text/plain", size: 11, optional: false, media: undefined }]);
});
