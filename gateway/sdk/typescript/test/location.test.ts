// The removal of the location of a photo or a video.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { crc32 } from "node:zlib";
import { removeLocation, withoutLocation } from "#internal/location.js";
import { TestNode } from "./support/node.js";

const node = await TestNode.create();
after(() => node.close());

const bytes = (text: string) => new Uint8Array(Buffer.from(text, "latin1"));
const XMP = "<rdf:RDF exif:GPSLatitude='48'></rdf:RDF>";
/** An orientation and the pointer to the GPS directory, and that directory with a latitude. */
const EXIF = "MM\0*\0\0\0\x08\0\x02\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\x88\x25\0\x04\0\0\0\x01\0\0\0\x26\0\0\0\0";
const GPS = "\0\x01\0\x02\0\x05\0\0\0\x03\0\0\0\x38\0\0\0\0" + "Z".repeat(24);

function chunk(body: string): string {
  const word = (value: number) => Buffer.from(value.toString(16).padStart(8, "0"), "hex").toString("latin1");
  return word(body.length - 4) + body + word(crc32(bytes(body)));
}

test("only the fields that name a place are blanked, and a PNG stays valid", () => {
  const [png, blankGps] = ["\x89PNG\r\n\x1a\n", "\0".repeat(GPS.length)];
  const iptc = "8BIM\x04\x04\0\0....\x1c\x02\x50\0\x02me\x1c\x02\x5a\0\x04";
  const cases: [string, string][] = [
    [`${EXIF}${GPS}pixels`, `${EXIF}${blankGps}pixels`],
    [`<x>${XMP}</x>`, `<x>${" ".repeat(XMP.length)}</x>`],
    ["<rdf:RDF hdrgm:Version='1'></rdf:RDF>", "<rdf:RDF hdrgm:Version='1'></rdf:RDF>"],
    [`${iptc}Rome`, `${iptc}    `],
    ["\xa9xyz\0\x0b..+48.8+2.29/", "\xa9xyz\0\x0b..+00.0+0.00/"],
    [
      png + chunk(`eXIf${EXIF}${GPS}`) + chunk("zTXtRaw profile") + chunk("IDATpixels"),
      png + chunk(`eXIf${EXIF}${blankGps}`) + chunk(`voId${"\0".repeat(11)}`) + chunk("IDATpixels"),
    ],
  ];
  for (const [original, clean] of cases) {
    assert.deepEqual(withoutLocation(bytes(original)), bytes(clean));
    for (let cut = 0; cut < original.length; cut++) {
      assert.equal(withoutLocation(bytes(original.slice(0, cut))).length, cut);
    }
  }
});

test("a video loses its location and keeps its pictures, and a file of sound keeps its tags", async () => {
  const video = await readFile(new URL("../../../../tools/web/tests/samples/located.mov", import.meta.url));
  const text = video.toString("latin1");
  for (const file of [video, new Blob([video])]) {
    const sent = Buffer.from(await new Blob([await removeLocation(file)]).arrayBuffer());
    assert.deepEqual([video.includes("12.3456"), sent.includes("12.3456")], [true, false]);
    assert.deepEqual([sent.length, sent.subarray(4722)], [video.length, video.subarray(4722)]);
  }
  for (const sound of [bytes(text.replaceAll("vide", "soun")), bytes(text.replace("ftypqt  ", "ftypM4B "))]) {
    assert.equal(await removeLocation(sound), sound);
  }
});

test("a sent photo loses its location unless that is kept, and another file stays as it is", async () => {
  const { alice, conversation } = await node.connectPair();
  const [photo, archive] = [bytes(`\xff\xd8\xff${XMP}`), bytes(`PK\x03\x04${XMP}`)];
  const files = [{ data: photo }, { data: photo, keepLocation: true }, { data: archive }];
  const media = (await alice.send(conversation, { files })).extras?.media ?? [];
  media.push(await alice.upload(new Blob([photo]), { conversation }));
  const clean = bytes(`\xff\xd8\xff${" ".repeat(XMP.length)}`);
  assert.deepEqual(await Promise.all(media.map((id) => alice.downloadBytes(id))), [clean, photo, archive, clean]);
});
