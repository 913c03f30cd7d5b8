// The buckets of one key.

import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Node } from "./harness/index.js" */

const limits = [
  { name: "weekly", by: ["user"], rate: 1, per: "1w" },
  { name: "banned", match: { user: "eve" }, rate: 0 },
];
test.use({ config: { limits } });

/** @param {Node} node @param {string} [user] */
const acquire = async (node, user) =>
  (await node.request("POST", "/v1/acquire", { endpoint: "search", labels: { user } })).status;

test("a key shows when it passes again, and its decisions on other nodes", async ({ page, cluster }) => {
  await expect.poll(() => acquire(cluster[1], "ada")).toBe(429);
  await page.goto(`${cluster[0].url}/console/bucket`);
  await page.getByLabel("Label name 1").fill("user");
  await page.getByLabel("Label value 1").fill("ada");
  await page.getByRole("button", { name: "Peek" }).click();
  await expect(page.getByText(/Passes again in [67]d/)).toBeVisible();
  await expect(page.getByRole("table", { name: "Recent decisions" })).toContainText(/Denied.*weekly/);
  await expectAccessible(page);
  expect(await cluster[0].shell(await page.locator(".command code").innerText())).toContain('"remaining":0');

  await page.goto(`${cluster[0].url}/console/bucket?label=user%3Deve`);
  await expect(page.getByText("Banned", { exact: true })).toBeVisible();
});

test("a ban on other requests is not reported as the key's", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/blocked", { match: { tier: "blocked" }, by: ["user"], rate: 0 });
  await page.goto(`${node.url}/console/bucket?label=user%3Dada`);
  await expect(page.getByText("Depends on the request")).toBeVisible();
});

test("a reset and its command refill exactly the chosen bucket", async ({ page, node }) => {
  const users = [undefined, "", `<img src=x> 'a' & b=c+%20#/../שלום`];
  for (const user of users) await acquire(node, user);
  for (const user of users) {
    await page.goto(`${node.url}/console/limit?name=weekly`);
    const name = user === undefined ? "Shared bucket" : `user=${user}`;
    await page.getByRole("table", { name: "Top keys" }).getByRole("link", { name, exact: true }).click();
    await page.getByRole("button", { name: "Actions for weekly" }).click();
    await page.getByRole("menuitem", { name: "Reset" }).click();
    await node.shell(await page.locator("dialog .command code").innerText());
    expect(await acquire(node, user)).toBe(200);

    await page.getByRole("button", { name: "Reset bucket" }).click();
    await expect(page.getByText("Bucket reset")).toBeVisible();
    await expect(page.getByText("Passes now")).toBeVisible();
    for (const other of users) expect(await acquire(node, other)).toBe(other === user ? 200 : 429);
  }
});

test("a budget is set, adjusted and reconciled in dollars", async ({ page, node }) => {
  const budget = { unit: "cost_micros", algorithm: "sliding_window", rate: 20_000_000, per: "1d", by: ["team"] };
  await node.call("PUT", "/v1/limits/budget", { ...budget, match: { endpoint: "llm/*" } });
  await page.goto(`${node.url}/console/bucket?limit=budget&label=team%3Dshop`);
  const row = page.getByRole("row", { name: /budget/ });
  const choose = async (/** @type {string} */ name) => {
    await page.getByRole("button", { name: "Actions for budget" }).click();
    await page.getByRole("menuitem", { name }).click();
  };

  await choose("Set usage");
  await page.getByLabel("New usage").fill("21");
  await page.getByRole("button", { name: "Set usage" }).click();
  await expect(page.getByText("Enter at most 20.")).toBeVisible();
  await page.getByLabel("New usage").fill("19.20");
  await expectAccessible(page);
  await page.getByRole("button", { name: "Set usage" }).click();
  await expect(row).toContainText("$19.20 used");

  await choose("Adjust usage");
  await page.getByLabel("Amount").fill("-1.1");
  await node.shell(await page.locator("dialog .command code").innerText());
  await page.getByRole("button", { name: "Adjust usage" }).click();
  await expect(row).toContainText("$17.00 used");

  await choose("Reconcile with spend");
  await page.getByRole("button", { name: "Reconcile", exact: true }).click();
  await expect(page.getByRole("dialog")).toContainText(/Freed\s*\$17\.00/);
});

test("hostile label values stay text and fit the page", async ({ page, node }) => {
  const long = `<b>${"W".repeat(240)}</b>`;
  for (const user of [...HOSTILE, long, long]) await acquire(node, user);
  await page.goto(`${node.url}/console/limit?name=weekly`);
  const key = page.getByRole("table", { name: "Top keys" }).getByRole("link", { name: long });
  await expect(key).toBeVisible();
  await screenshots(page, "limit-hostile");
  await key.click();
  await expect(page.getByRole("table", { name: "Recent decisions" })).toContainText(long);
  await screenshots(page, "bucket-hostile");
});

test("a bound token opens on its own buckets and cannot read others", async ({ page, node }) => {
  for (const user of ["ada", "bob"]) await acquire(node, user);
  await signIn(page, node, await node.token({ scopes: ["read"], labels: { user: "ada" } }));
  await page.goto(`${node.url}/console/bucket`);
  await expect(page.getByText("Passes again in")).toBeVisible();
  await expect(page.getByRole("table", { name: "Recent decisions" })).toContainText("ada");
  await expect(page.getByRole("main")).not.toContainText("bob");
  await page.getByRole("button", { name: "Actions for weekly" }).click();
  await expect(page.getByRole("menuitem", { name: "Reset" })).toBeDisabled();

  await page.goto(`${node.url}/console/bucket?label=user%3Dbob`);
  await expect(page.getByText("Your token does not have access").filter({ visible: true })).toHaveCount(1);
});

test("a secret key links to its bucket by its hash", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/keys", { match: { endpoint: "export" }, by: "api_key", rate: "1/day" });
  const request = { endpoint: "export", labels: { api_key: "canary42" } };
  await expect.poll(async () => (await node.request("POST", "/v1/acquire", request)).status).toBe(429);

  await page.goto(`${node.url}/console/limit?name=keys`);
  await page.locator('a[href*="/bucket"]', { hasText: "(hidden " }).first().click();
  await expect(page.getByLabel("Label value 1")).toHaveValue(/^\(hidden [0-9a-f]{12}\)$/);
  await expect(page.getByText(/Passes again in/).first()).toBeVisible();
  expect(page.url() + (await page.content())).not.toContain("canary");
});
