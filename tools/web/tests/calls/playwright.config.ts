// .ci/checks/calls runs this configuration. It needs coturn's `turnserver` on the path.

import { defineConfig } from "@playwright/test";
import base from "../../playwright.config.ts";
import { WHOLE_BROWSER } from "../support/browser.ts";

const args = [
  ...WHOLE_BROWSER.args,
  "--allow-loopback-in-peer-connection",
  "--auto-select-tab-capture-source-by-title=Slides",
];

export default defineConfig(base, {
  testDir: ".",
  testMatch: "*.check.ts",
  workers: 1,
  use: { launchOptions: { ...WHOLE_BROWSER, args } },
});
