import { defineConfig } from "@playwright/test";
import { HEADLESS_SHELL } from "./tests/support/browser.ts";

export default defineConfig({
  testDir: "tests",
  fullyParallel: true,
  workers: 2,
  forbidOnly: true,
  reporter: "list",
  // The timeouts only end a test that is stuck. No test asserts how long something takes.
  timeout: 240_000,
  expect: { timeout: 30_000 },
  use: {
    actionTimeout: 30_000,
    locale: "en-US",
    viewport: { width: 1280, height: 800 },
    launchOptions: HEADLESS_SHELL,
  },
});
