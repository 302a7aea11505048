// The admin page of a cluster that splits a shard.

import { expect, test as base } from "@playwright/test";
import axe from "axe-core";
import { Cluster } from "./support/cluster.ts";
import { watchForProblems } from "./support/fixtures.ts";
import { checkScreen } from "./support/screen.ts";

const test = base.extend<{ cluster: Cluster }>({
  cluster: async ({ context }, use) => {
    const cluster = await Cluster.create();
    const problems: string[] = [];
    watchForProblems(context, `http://${cluster.node.http}`, problems);
    await use(cluster);
    await cluster.remove();
    expect(problems).toEqual([]);
  },
});

test("a split shows the node that it waits for, and then its children", async ({ cluster, page }) => {
  await page.goto(`http://${cluster.node.http}/admin`);
  await page.evaluate(axe.source);
  await page.getByLabel("Service key").fill(cluster.runAsAdmin("service-key create ops --scope operator"));
  await page.getByRole("button", { name: "Sign in" }).click();
  const shards = page.getByRole("region", { name: "Shards" }).locator("tbody tr > :first-child");
  await expect(shards).toHaveText(["0"]);

  cluster.runAsAdmin("dev stop node-3");
  cluster.runAsAdmin("cluster split 0");
  const splits = page.getByRole("region", { name: "Splits" });
  await expect(splits).toContainText(/1, 2.*copying.*2 of 3.*node 3, which does not answer/);
  await checkScreen(page, "admin-split");

  cluster.runAsAdmin("dev start node-3");
  await expect(shards).toHaveText(["1", "2"]);
  await expect(splits).toBeHidden();
});
