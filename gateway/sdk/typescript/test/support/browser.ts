// Chromium's headless shell opens a page for half the CPU time of the whole browser, so the tests use it if they can.

import { execFileSync } from "node:child_process";
import { type Browser, chromium } from "playwright-core";

export function launchBrowser(): Promise<Browser> {
  const path = execFileSync("sh", ["-c", "command -v chromium-headless-shell || command -v chromium"]);
  return chromium.launch({ executablePath: path.toString().trim(), args: ["--disable-gpu"] });
}
