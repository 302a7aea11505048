import { expect, test } from "./support/fixtures.ts";
import { User } from "./support/user.ts";

test.use({ settings: { http_path_prefix: "/apps/chat" } });

test("the app and the admin page ask for nothing outside their path prefix", async ({ server, context, page }) => {
  const paths: string[] = [];
  const record = (url: string) => url.startsWith("blob:") || paths.push(new URL(url).pathname);
  context.on("request", (request) => record(request.url()));
  page.on("websocket", (socket) => record(socket.url()));

  const key = server.runAsAdmin(["service-key", "create", "ops", "--scope", "operator"]);
  for (const path of ["admin", "admin/"]) {
    await page.goto(`${server.url}/apps/chat/${path}`);
    await page.getByLabel("Service key").fill(key);
    await page.getByRole("button", { name: "Sign in" }).click();
    await expect(page.getByRole("region", { name: "Shards" })).toContainText("node 1");
  }

  await page.goto(`${server.url}/apps/chat`);
  const alice = new User(page);
  await alice.signIn("alice");
  await alice.startChat("bob");
  await alice.sendFile(await alice.drawPicture("dawn.png"), "this morning");
  await expect(alice.mark("this morning")).toHaveAccessibleName("Sent");
  await page.waitForFunction(() => navigator.serviceWorker.controller);
  await server.kill();
  await page.reload();
  await expect(alice.message("this morning")).toBeVisible();

  expect(paths).toContain("/apps/chat/v1/ws");
  expect(paths.filter((path) => !path.startsWith("/apps/chat"))).toEqual([]);
});
