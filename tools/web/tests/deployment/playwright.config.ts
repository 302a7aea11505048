// tools/tests/deploy/browser.py runs this configuration against the deployments that it has started.

import { defineConfig } from "@playwright/test";
import base from "../../playwright.config.ts";

const launchOptions = base.use!.launchOptions!;

export default defineConfig(base, {
  testDir: ".",
  testMatch: "chat.ts",
  // The test lasts for as long as it is given steps.
  timeout: 0,
  expect: { timeout: 90_000 },
  use: {
    actionTimeout: 90_000,
    launchOptions: {
      ...launchOptions,
      args: [...launchOptions.args!, `--host-resolver-rules=${process.env.HOST_RULES}`],
    },
  },
});
