import type { Page } from "@playwright/test";
import { crc32 } from "node:zlib";
import { expect, SIZES, test } from "./support/fixtures.ts";
import { saveScreen } from "./support/screen.ts";

/** An invented latitude: 12° 34' 56". */
const LATITUDE = Buffer.from("0000000c00000001" + "0000002200000001" + "0000003800000001", "hex");
/** Exif data with that latitude, and with orientation 6: the picture must be turned clockwise. */
const EXIF = Buffer.concat([
  Buffer.from(
    "4d4d002a00000008" + "0002" + "011200030000000100060000" + "882500040000000100000026" + "00000000",
    "hex",
  ),
  Buffer.from("0001" + "000200050000000300000038" + "00000000", "hex"),
  LATITUDE,
]);

for (const [size, options] of SIZES) {
  test(`photos lose their location, stay upright and load little, at ${size} size`, async ({ server, signIn }) => {
    const [bobApi, alice] = await Promise.all([server.signIn("bob"), signIn("alice", options)]);
    const { page } = alice;
    const conversation = await bobApi.openDirect("alice");
    await alice.startChat("bob");

    const png = addExifToPng((await alice.drawPicture("")).buffer);
    await alice.sendFile({ name: "dawn.png", mimeType: "image/png", buffer: png }, "a drawing");
    await expect(alice.mark("a drawing")).toHaveAccessibleName("Sent");
    expect((await bobApi.downloadNewest(conversation))[0]!.bytes.includes(LATITUDE)).toBe(false);

    const jpeg = addExifToJpeg(await drawGrainyPhoto(page));
    await alice.sendFile({ name: "garden.jpg", mimeType: "image/jpeg", buffer: jpeg }, "a photo");
    await expect(alice.mark("a photo")).toHaveAccessibleName("Sent");
    const [photo, thumbnail] = await bobApi.downloadNewest(conversation);
    expect(photo!.bytes.includes(LATITUDE) || photo!.bytes.includes("Exif")).toBe(false);
    expect(photo!.bytes.length).toBeGreaterThan(200_000);
    expect(thumbnail!.type).toBe("image/jpeg;thumbnail=900x1200");
    expect(thumbnail!.bytes.length).toBeLessThanOrEqual(40_000);
    const shown = alice.timeline.getByRole("img", { name: "garden.jpg" });
    const { width, height } = (await shown.boundingBox())!;
    expect(width / height).toBeCloseTo(900 / 1200);
    await saveScreen(page, `${size}-photos`);
    await shown.click();
    await expect(alice.dialog.getByRole("img", { name: "Photo" })).toHaveJSProperty("naturalHeight", 1200);
    await alice.button("Zoom").click();
    await expect(alice.dialog.getByRole("img", { name: "Photo" })).toHaveJSProperty("height", 1200);
    await alice.button("Close").click();

    // The first ten come from an app that makes no thumbnails.
    const album = await bobApi.createGroup("Album", [await server.signIn("alice")]);
    let seq_id = 0;
    for (let n = 0; n < 30; n++) {
      const media = [await bobApi.upload(album, `${n}.jpg`, "image/jpeg", photo!.bytes)];
      if (n >= 10) media.push(await bobApi.upload(album, "", thumbnail!.type, thumbnail!.bytes));
      seq_id = await bobApi.send(album, { kind: 3, extras: { media } });
    }
    await (await server.signIn("alice")).call("receipt.read", { moves: [{ conversation: album, seq_id }] });
    if (size === "phone") await alice.button("Back").click();
    await expect(alice.chatRow("Album")).toHaveAccessibleName(/bob: Photo$/);
    await page.evaluate(() => performance.clearResourceTimings());
    await alice.openChat("Album");
    const last = alice.timeline.getByRole("img", { name: "29.jpg" });
    await expect(last).toBeInViewport();
    await expect(alice.timeline.locator(".picture")).toHaveCount(30);
    const downloads = await listDownloads(page);
    expect(Math.max(...downloads.map(({ bytes }) => bytes))).toBe(thumbnail!.bytes.length);
    expect(downloads.length).toBeLessThan(20);

    const { media } = (await bobApi.downloadNewest(album))[1]!;
    await expect.poll(() => isSaved(page, media)).toBe(true);
    await page.reload();
    await expect(last).toBeInViewport();
    expect((await listDownloads(page)).filter(({ url }) => url.includes(BigInt(media).toString(16)))).toEqual([]);
    await bobApi.call("message.recall", { conversation: album, seq_id });
    await expect.poll(() => isSaved(page, media)).toBe(false);
    await alice.timeline.press("Home");
    await expect(alice.timeline.getByRole("img", { name: "0.jpg", exact: true })).toHaveJSProperty("naturalWidth", 900);
  });
}

function listDownloads(page: Page): Promise<{ url: string; bytes: number }[]> {
  return page.evaluate(() =>
    (performance.getEntriesByType("resource") as PerformanceResourceTiming[])
      .filter(({ name }) => name.includes("/media/"))
      .map(({ name, encodedBodySize }) => ({ url: name, bytes: encodedBodySize })),
  );
}

function isSaved(page: Page, media: string): Promise<boolean> {
  return page.evaluate(async (key) => {
    const finish = <T>(request: IDBRequest<T>) =>
      new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
    const database = await finish(indexedDB.open("skein"));
    const count = await finish(database.transaction("entries").objectStore("entries").count(key));
    database.close();
    return count > 0;
  }, `app/picture/${media}`);
}

/** Draws a picture that lies on its side, with the sky on the left, and that compresses as badly as a photo. */
async function drawGrainyPhoto(page: Page): Promise<Buffer> {
  const url = await page.evaluate(() => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 1200, height: 900 });
    const image = new ImageData(1200, 900);
    for (let pixel = 0; pixel < 1200 * 900; pixel++) {
      const grain = Math.random() * 60;
      const isSky = pixel % 1200 < 500;
      image.data.set([60 + grain, 130 + grain, (isSky ? 195 : 40) + grain, 255], pixel * 4);
    }
    canvas.getContext("2d")!.putImageData(image, 0, 0);
    return canvas.toDataURL("image/jpeg");
  });
  return Buffer.from(url.split(",")[1]!, "base64");
}

function addExifToJpeg(jpeg: Buffer): Buffer {
  const header = Buffer.from([0xff, 0xe1, 0, EXIF.length + 8, ...Buffer.from("Exif\0\0")]);
  return Buffer.concat([jpeg.subarray(0, 2), header, EXIF, jpeg.subarray(2)]);
}

function addExifToPng(png: Buffer): Buffer {
  const chunk = Buffer.concat([Buffer.from([0, 0, 0, EXIF.length]), Buffer.from("eXIf"), EXIF, Buffer.alloc(4)]);
  chunk.writeUInt32BE(crc32(chunk.subarray(4, -4)), chunk.length - 4);
  const headerEnd = 33;
  return Buffer.concat([png.subarray(0, headerEnd), chunk, png.subarray(headerEnd)]);
}
