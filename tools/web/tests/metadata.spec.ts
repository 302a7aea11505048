// The files in samples/ were made with FFmpeg and Pillow. ExifTool then wrote the invented latitude 12.3456 into each
// place that their formats have for one.

import type { Page } from "@playwright/test";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { blankMetadata } from "../src/model/boxes.ts";
import { expect, test } from "./support/fixtures.ts";
import type { TestFile } from "./support/user.ts";

/** In a QuickTime tag, in XMP, as Exif's 12 degrees and 20 minutes, and in a 3GPP box. */
const LOCATION = new RegExp("12\\.3456|GPSLatitude|\f\0\0\0\x01\0\0\0\x14|loci"); // eslint-disable-line no-control-regex

test("videos, HEIC photos, animations and damaged or untyped photos lose their location", async ({
  server,
  signIn,
}) => {
  const [bobApi, alice] = await Promise.all([server.signIn("bob"), signIn("alice")]);
  const conversation = await bobApi.openDirect("alice");
  await alice.startChat("bob");
  async function send(file: TestFile) {
    expect(file.buffer.toString("latin1"), file.name).toMatch(LOCATION);
    await alice.chooseFiles("Attach files", file);
    await expect(alice.dialog.getByRole("listitem")).not.toContainText("may reveal");
    await alice.submitDialog("Send", { Caption: file.name });
    await expect(alice.mark(file.name)).toHaveAccessibleName("Sent");
    const sent = (await bobApi.downloadNewest(conversation))[0]!;
    expect(sent.bytes.toString("latin1"), file.name).not.toMatch(LOCATION);
    return sent;
  }

  // The coded pictures are between the two offsets.
  for (const [name, type, start, end] of [
    ["located.mov", "video/quicktime", 4722, 5930],
    ["located.heic", "image/heic", 3369, 3399],
  ] as const) {
    const file = await readSample(name);
    const sent = await send(file);
    expect([sent.type, sent.bytes.length]).toEqual([type, file.buffer.length]);
    expect(sent.bytes.subarray(start, end)).toEqual(file.buffer.subarray(start, end));
  }
  for (const format of ["gif", "png", "webp"]) {
    const sent = await send(await readSample(`animated.${format}`));
    expect([sent.type, await countFrames(alice.page, sent)]).toEqual([`image/${format}`, 2]);
  }

  const jpeg = await alice.page.screenshot({ type: "jpeg" });
  const comment = Buffer.from("\xff\xfe\0\x0912.3456", "latin1");
  const buffer = Buffer.concat([jpeg.subarray(0, 2), comment, jpeg.subarray(2)]);
  expect((await send({ name: "untyped", mimeType: "application/octet-stream", buffer })).type).toBe("image/jpeg");
  const cut = await send({ name: "cut.jpg", mimeType: "image/jpeg", buffer: buffer.subarray(0, -500) });
  expect(cut.bytes.length, "it is not blank").toBeGreaterThan(jpeg.length / 2);

  await alice.chooseFiles("Attach files", { name: "raw.nef", mimeType: "application/octet-stream", buffer: comment });
  await expect(alice.dialog.getByRole("listitem")).toContainText("may reveal where it was taken");
});

test("a video's tags are overwritten in place, and a track of data or a damaged box is reported", async () => {
  const track = (handler: string, format: string) =>
    box(
      "trak",
      box("mdia", box("hdlr", `00000000${handler}`), box("minf", box("stbl", box("stsd", `00000000`, format)))),
    );
  const video = track("vide", box("avc1"));
  const makeMovie = (tracks: string, tags: string, trailer = "") =>
    box("ftyp", "isom") + box("mdat", "frames") + box("moov", tracks, tags) + trailer;
  const [tags, blanked] = [box("udta", "12.3456"), box("free", "\0".repeat(7))];
  const largeHeader = (type: string) => `\0\0\0\x01${type}\0\0\0\0\0\0\0\x13`;

  for (const [tracks, trailer, trailerAfter, isClean] of [
    [video, tags, blanked, true],
    [video, `${largeHeader("uuid")}xmp`, `${largeHeader("free")}\0\0\0`, true],
    [video, "\0\0\0\0mdatto the end", "\0\0\0\0mdatto the end", true],
    [video + track("meta", box("mebx", "quicktime.video-orientation")), "", "", true],
    [video + track("meta", box("mebx", "quicktime.location.ISO6709")), "", "", false],
    [track("meta", box("gpmd")) + video, "", "", false],
    [video, "\0\0\x01\0mdatcut", "\0\0\x01\0mdatcut", false],
    [video, "\0\0\0\x02tiny", "\0\0\0\x02tiny", false],
  ] as const) {
    const result = await blank(makeMovie(tracks, tags, trailer), "video/mp4");
    expect(result).toEqual({ content: makeMovie(tracks, blanked, trailerAfter), isClean });
  }
  expect(await blank(tags, "video/webm")).toEqual({ content: tags, isClean: false });
  expect(await blank(makeMovie("", tags), "audio/mp4")).toEqual({ content: makeMovie("", tags), isClean: false });
});

test("a HEIF photo's Exif item is found inside its index, and a video beside the photo is overwritten", async () => {
  const types = box("iinf", "\0\0\0\0\0\x01", box("infe", "\x02\0\0\0\0\x07\0\0Exif"));
  const places = box("iloc", "\x01\0\0\0\x44\0\0\x01", "\0\x07\0\x01\0\0\0\x01", "\0\0\0\x04\0\0\0\x08");
  const makePhoto = (exif: string, trailer: string) =>
    box("ftyp", "heic") + box("meta", "\0\0\0\0", types, places, box("idat", "grid", exif, "next")) + trailer;
  expect(await blank(makePhoto("+12.3456", box("mpvd", "clip")), "image/heic")).toEqual({
    content: makePhoto("\0\0\0\x06Exif", box("free", "\0\0\0\0")),
    isClean: true,
  });
});

/** Each character stands for a byte. */
function box(type: string, ...parts: string[]): string {
  const size = Buffer.alloc(4);
  size.writeUInt32BE(8 + parts.join("").length);
  return size.toString("latin1") + type + parts.join("");
}

async function blank(content: string, type: string): Promise<{ content: string; isClean: boolean }> {
  const { file, isClean } = await blankMetadata(new File([Buffer.from(content, "latin1")], "", { type }));
  return { content: Buffer.from(await file.arrayBuffer()).toString("latin1"), isClean };
}

/** The file has no type of its own, like one whose extension the browser does not know. */
async function readSample(name: string): Promise<TestFile> {
  const buffer = await readFile(join(import.meta.dirname, "samples", name));
  return { name, mimeType: "application/octet-stream", buffer };
}

function countFrames(page: Page, { type, bytes }: { type: string; bytes: Buffer }): Promise<number | undefined> {
  return page.evaluate(
    async ([type, bytes]) => {
      const decoder = new ImageDecoder({ type, data: new Uint8Array(bytes) });
      await decoder.decode({ frameIndex: 1 });
      return decoder.tracks.selectedTrack?.frameCount;
    },
    [type, [...bytes]] as const,
  );
}
