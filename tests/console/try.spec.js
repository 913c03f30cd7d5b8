// The Try it page.

import { expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Page } from "./harness/index.js" */

const limits = [
  { name: "search", match: { endpoint: "search" }, by: ["user"], rate: 2, per: "1w" },
  { name: "tokens", unit: "tokens", rate: 100, per: "1w" },
  { name: "jobs", match: { endpoint: "jobs" }, algorithm: "concurrency", burst_limit: 1, ttl: "1h" },
];
test.use({ config: { limits } });

/** @param {Page} page @param {string} outcome */
async function send(page, outcome) {
  await page.getByRole("button", { name: "Send request" }).click();
  await expect(page.getByRole("heading", { name: outcome, exact: true })).toBeVisible();
}

test("a request shows its decision, reasons, headers and commands", async ({ page, node }) => {
  await page.goto(`${node.url}/console/try?label=tier%3DPro`);
  await page.getByRole("button", { name: "Add label" }).click();
  await page.getByLabel("Label name 2").fill("usr");
  await page.getByLabel("Label value 2").fill("<i>it's</i>");
  await page.reload();
  await send(page, "Allowed");
  await expect(page.getByText("1 of 2 left")).toBeVisible();
  await expect(page.getByText('did you mean "user"')).toBeVisible();
  await expect(page.getByText("values are case-sensitive")).toBeVisible();

  await node.shell(await page.locator(".command code").innerText());
  await send(page, "Denied");
  await expectAccessible(page);
  await screenshots(page, "try");
  await page.getByRole("tab", { name: "Headers and curl" }).click();
  await expect(page.getByText(/retry-after: \d+/)).toBeVisible();
  expect(await node.shell(await page.getByText(/^curl /).innerText())).toContain('"allowed":false');
});

test("a peek charges nothing, and an impossible cost is explained", async ({ page, node }) => {
  await page.goto(`${node.url}/console/try?mode=peek&costs=tokens%3D101`);
  await send(page, "Would be allowed");
  await expect(page.getByText("100 of 100 left")).toBeVisible();
  expect(await node.shell(await page.locator(".command code").innerText())).toContain("100/100");
  expect((await node.get("/v1/buckets/search")).remaining).toBe(2);

  await page.getByLabel("Action", { exact: true }).selectOption("");
  await send(page, "Rejected");
  await page.getByLabel("Endpoint").fill("a b");
  await page.keyboard.press("Enter");
  await expect(page.getByLabel("Endpoint")).toHaveAttribute("aria-invalid", "true");
  await expect(page.getByText("No response yet")).toBeVisible();
});

test("a bound token acquires in its prefix and releases its permit", async ({ page, node }) => {
  const remaining = async () => (await node.get("/v1/buckets/jobs?prefix=shop")).remaining;
  await signIn(page, node, await node.token({ scopes: ["acquire"], prefix: "shop" }));
  await page.goto(`${node.url}/console/try?endpoint=jobs`);
  await send(page, "Allowed");
  await send(page, "Denied");
  await page.getByRole("button", { name: "Release permit" }).click();
  await page.getByRole("button", { name: "Release", exact: true }).click();
  await expect(page.getByText("Permit released")).toBeVisible();

  await send(page, "Allowed");
  await page.getByRole("button", { name: "Release permit" }).click();
  await node.shell(await page.locator("dialog .command code").innerText());
  expect(await remaining()).toBe(1);
});

test("a label value that looks like a secret stays out of page URLs", async ({ page, node }) => {
  await page.goto(`${node.url}/console/try`);
  await page.getByLabel("Label name 1").fill("user");
  await page.getByLabel("Label value 1").fill("sk-example-0123456789abcdef");
  await send(page, "Allowed");
  const shared = page.url();
  await page.getByRole("link", { name: "Open bucket" }).click();
  await expect(page.getByRole("table", { name: "Buckets" })).toContainText("1 of 2 left");
  expect(shared + page.url()).not.toContain("sk-example");

  await page.goto(shared);
  await page.getByRole("button", { name: "Send request" }).click();
  await expect(page.getByText("Enter the hidden value again")).toBeVisible();
});
