import { expect, PHONE, test } from "./support/fixtures.ts";

test("a phone finds a manifest and icons with which to install the app", async ({ server, visit }) => {
  const { page } = await visit(PHONE);
  const browser = await page.context().newCDPSession(page);
  const { errors, manifest } = await browser.send("Page.getAppManifest");
  expect(errors).toEqual([]);
  expect(manifest).toMatchObject({ name: "Skein", startUrl: `${server.url}/`, display: "kStandalone" });
  const measure = (url: string) =>
    page.evaluate(async (url) => (await createImageBitmap(await (await fetch(url)).blob())).width, url);
  expect(await Promise.all(manifest.icons!.map(({ url }) => measure(url)))).toEqual([192, 512]);
});
