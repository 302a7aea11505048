// The README's examples.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

/** The block of code that follows the first mention of a file's name, for a server at `url`. */
export function readExample(file: string, url: string): string {
  const readme = readFileSync("README.md", "utf8");
  const code = /```(?:js|html)\n(.*?)\n```/s.exec(readme.split(`\`${file}\``).slice(1).join())?.[1];
  assert.ok(code, `the README has no ${file}`);
  return code.replaceAll("http://127.0.0.1:7401", url);
}
