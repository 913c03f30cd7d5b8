// Regional limits, seen from another region's node.

import { choose, rows, submit } from "./harness/controls.js";
import { expect, screenshots, test } from "./harness/index.js";
import { freePorts } from "./harness/servers.js";

test("every region's usage is shown, and a reset refills one region", async ({ page, servers }) => {
  const nodes = Object.fromEntries((await freePorts(3)).map((port, index) => [index + 1, `127.0.0.1:${port}`]));
  const [eu, us, unnamed] = await Promise.all(
    ["eu", "us", ""].map((region, index) => servers.node({ cluster: { node: index + 1, nodes, region } })),
  );
  await eu.call("PUT", "/v1/limits/weekly", { unit: "tokens", rate: 10, per: "1w", scope: "region" });
  const spend = async (/** @type {import("./harness/index.js").Node} */ node) =>
    (await node.request("POST", "/v1/acquire", { endpoint: "e", costs: { tokens: 10 } })).status;
  for (const node of [us, unnamed]) await expect.poll(() => spend(node)).toBe(429);

  await page.goto(`${eu.url}/console/limit?name=weekly`);
  await expect(page.getByText("10 tokens per week in each region.")).toBeVisible();

  await page.goto(`${eu.url}/console/spend`);
  await expect(rows(page, "Budgets", "Region eu")).toContainText("Unused");
  await expect(rows(page, "Budgets", "Region us")).toContainText("Used up");
  await expect(rows(page, "Budgets", "without a region")).toContainText("Used up");

  await page.goto(`${eu.url}/console/bucket?limit=weekly`);
  await expect(page.getByText("weekly is exhausted in us.")).toBeVisible();
  await expect(rows(page, "Buckets", "Region eu")).toContainText("10 of 10 left");
  await screenshots(page, "bucket-regions");
  await choose(rows(page, "Buckets", "Region us"), "Reset");
  const command = await submit(page, "Reset bucket");
  await expect(rows(page, "Buckets", "Region us")).toContainText("10 of 10 left");
  expect([await spend(us), await spend(unnamed)]).toEqual([200, 429]);
  await eu.shell(command);
  expect(await spend(us)).toBe(200);
});
