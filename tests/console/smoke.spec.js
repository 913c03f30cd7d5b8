// The only browser test in the default run. It must stay short, and pass on a starved machine.

import { loaded } from "./harness/controls.js";
import { expect, expectAccessible, test } from "./harness/index.js";

test.describe.configure({ retries: process.env.CI ? 1 : 0 });

test("an admin signs in and opens each page of the navigation", async ({ page, node }) => {
  const token = await node.secure();
  await node.call("POST", "/v1/acquire", { endpoint: "search", labels: { user: "42", tier: "pro" } });

  await page.goto(node.url);
  await page.getByLabel("Token", { exact: true }).fill(token);
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Overview");
  await expect(page.locator("body")).toHaveAttribute("data-link", "live");

  for (const name of [
    "Try it",
    "Bucket",
    "Counters",
    "Spend",
    "Keys",
    "Providers",
    "Batches",
    "Cluster",
    "Alerts",
    "Batching",
    "Access",
    "Limits",
  ]) {
    await page.getByRole("navigation").getByRole("link", { name }).click();
    await expect(page.getByRole("heading", { level: 1 })).toContainText(name, { ignoreCase: true });
    await loaded(page);
  }
  await expect(page.getByRole("link", { name: "enterprise", exact: true })).toBeVisible();
  await expectAccessible(page);
});
