import type { BrowserContext, BrowserContextOptions } from "@playwright/test";
import { test as base, expect, watchForProblems } from "../support/fixtures.ts";
import { replacePushService } from "../support/notifications.ts";
import { Caller } from "./caller.ts";
import { Coturn } from "./coturn.ts";

export { expect };

interface Fixtures {
  coturn: Coturn;
  /** Signs in to a demo account in a new browser context, which may use the microphone and the camera. */
  join: (url: string, name: string, options?: BrowserContextOptions) => Promise<Caller>;
}

export const test = base.extend<Fixtures>({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's needs from this pattern.
  coturn: async ({}, use) => {
    const coturn = await Coturn.start();
    await use(coturn);
    await coturn.remove();
  },

  join: async ({ browser }, use) => {
    const contexts: BrowserContext[] = [];
    const problems: string[] = [];
    await use(async (url, name, options) => {
      const context = await browser.newContext({ permissions: ["microphone", "camera"], ...options });
      contexts.push(context);
      watchForProblems(context, url, problems);
      await context.addInitScript(replacePushService);
      return Caller.open(await context.newPage(), url, name);
    });
    await Promise.all(contexts.map((context) => context.close()));
    expect(problems).toEqual([]);
  },
});
