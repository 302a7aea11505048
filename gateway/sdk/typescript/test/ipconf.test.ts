// Finding a gateway through IPConf: against a real node, and a stand-in for another server that lists it.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { createServer as createTcpServer } from "node:net";
import { after, test } from "node:test";
import { MemoryStore, listGateways } from "skein-client";
import { TestNode, listen, next } from "./support/node.js";

const node = await TestNode.create("cluster.zone=east");
after(() => node.close());
const websocket = `ws://127.0.0.1:${node.port}/v1/ws`;

/** Answers every request with `body`, and is no gateway itself. */
async function serveList(body: string) {
  const paths: (string | undefined)[] = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.end(body);
  });
  const close = () => server.close().closeAllConnections();
  return { url: `http://127.0.0.1:${await listen(server)}`, paths, close };
}

test("a node lists itself", async () => {
  const gateways = await listGateways(node.url);
  assert.deepEqual(gateways, [{ tcp: gateways[0]?.tcp, websocket, zone: "east", healthy: true }]);
});

test("a session passes over a silent gateway, and remembers the list when its server is gone", async () => {
  let attempts = 0;
  const silent = createTcpServer((socket) => {
    attempts++;
    socket.on("error", () => undefined).resume();
  });
  const gateways = [{ websocket: `ws://127.0.0.1:${await listen(silent)}/v1/ws` }, { websocket }];
  const server = await serveList(JSON.stringify({ gateways }));
  const options = { url: server.url, ipconf: true, zone: "east", store: new MemoryStore(), requestTimeoutMs: 120_000 };
  try {
    await (await node.connect(options)).close();
    assert.deepEqual([server.paths[0], attempts], ["/v1/ipconf?zone=east", 1]);
    server.close();
    await next(await node.open(options), "status", ({ state }) => state === "online");
  } finally {
    server.close();
    silent.close();
  }
});

test("an answer that is no list of gateways is refused with the reason", async () => {
  const answers = [
    ["null", /not a list of gateways/],
    [" ".repeat(100_000), /larger than 65536 bytes/],
  ] as const;
  for (const [body, message] of answers) {
    const server = await serveList(body);
    await assert.rejects(listGateways(server.url), { code: "disconnected", message }).finally(server.close);
  }
});
