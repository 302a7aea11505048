// Pins the package's public API. `public-api.txt` may only grow; `.ci/run` checks this against the git history.
// After adding to the API or the protocol, run `npm run pin` and commit the file.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { operations } from "#internal/generated/tables.js";
import { describeApi } from "./support/api.js";

const LIST = new URL("../test/public-api.txt", import.meta.url);
const ENTRY = new URL("../dist/index.d.ts", import.meta.url);
const SQLITE_ENTRY = new URL("../dist/store/sqlite.d.ts", import.meta.url);
const WEBRTC_ENTRY = new URL("../dist/webrtc/index.d.ts", import.meta.url);

test("the public API only grows", () => {
  const current = describeApi({
    "": fileURLToPath(ENTRY),
    "sqlite/": fileURLToPath(SQLITE_ENTRY),
    "webrtc/": fileURLToPath(WEBRTC_ENTRY),
  });
  // `Request` and `Reply` are computed from this table.
  for (const [name, { request, reply }] of Object.entries(operations)) {
    current.add(`operation ${name}: ${request.name} => ${reply.name}`);
  }
  const pinned = new Set(readFileSync(LIST, "utf8").split("\n").filter(Boolean));
  const removed = [...pinned].filter((line) => !current.has(line));
  assert.equal(removed.length, 0, `these were released and must keep working:\n${removed.join("\n")}`);
  if (process.env.UPDATE_INTERFACE) return writeFileSync(LIST, [...current].sort().join("\n") + "\n");
  const added = [...current].filter((line) => !pinned.has(line));
  assert.equal(added.length, 0, `run "npm run pin" to pin these:\n${added.join("\n")}`);
});
