import { expect, type Page } from "@playwright/test";
import type axe from "axe-core";
import { join } from "node:path";

/**
 * Checks the current screen with axe in both themes, and that it fits the window's width. The page must have evaluated
 * `axe.source`. With `SCREENSHOTS=DIRECTORY`, this also saves a picture in each theme.
 */
export async function checkScreen(page: Page, name: string): Promise<void> {
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await saveScreen(page, `${name}-${colorScheme}`);
    // The themes differ only in their colours.
    const options: axe.RunOptions = colorScheme === "dark" ? { runOnly: ["color-contrast"] } : {};
    const violations = await page.evaluate(async (options) => {
      const results = await (window as unknown as { axe: typeof axe }).axe.run({
        ...options,
        resultTypes: ["violations"],
      });
      return results.violations.flatMap(({ id, nodes }) =>
        nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
      );
    }, options);
    expect.soft(violations, `${name}, ${colorScheme}`).toEqual([]);
  }
  expect.soft(await page.evaluate(() => document.documentElement.scrollWidth), name).toBe(page.viewportSize()!.width);
}

/** With `SCREENSHOTS=DIRECTORY`, saves a picture of the current screen. */
export async function saveScreen(page: Page, name: string): Promise<void> {
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
}
