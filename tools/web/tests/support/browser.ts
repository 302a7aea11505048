// Chromium's headless shell opens a window for half the CPU time of the whole browser, so the tests use it if they can.

import { spawnSync } from "node:child_process";

export const HEADLESS_SHELL = describeLaunch("chromium-headless-shell", "chromium");
/** The shell denies notifications and the microphone, whatever the permissions say. */
export const WHOLE_BROWSER = describeLaunch("chromium");

/** Launches `$CHROMIUM`, or else the first of the programs that is on the path. */
function describeLaunch(...programs: string[]) {
  const find = (program: string) =>
    spawnSync("sh", ["-c", `command -v ${program}`])
      .stdout.toString()
      .trim();
  const executablePath = process.env.CHROMIUM ?? programs.map(find).find(Boolean);
  if (!executablePath) throw new Error("chromium is not on the path, and CHROMIUM is not set");
  return { executablePath, args: ["--disable-gpu", "--use-fake-device-for-media-stream"] };
}
