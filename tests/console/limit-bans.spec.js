// Creating and lifting bans.

import { choose, press, rows } from "./harness/controls.js";
import { expect, expectAccessible, test } from "./harness/index.js";

/** @import { Page } from "./harness/index.js" */

test.use({ config: { rate_limits: {} } });

/** @param {Page} page @param {string} label */
const input = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page */
const submit = (page) => page.getByRole("button", { name: /^(Save changes|Create limit)$/ }).click();

/** @param {Page} page */
const saved = (page) => expect(page.getByRole("heading", { name: "Top keys" })).toBeVisible();

test("a new rate keeps only a burst that the user chose", async ({ page, node }) => {
  /** @type {[object, number][]} */
  const cases = [
    [{ rate: 0 }, 100],
    [{ rate: 0, burst_limit: 20 }, 20],
    [{ rate: "5/min", burst_limit: 1 }, 1],
    [{ algorithm: "concurrency", burst_limit: 4 }, 100],
  ];
  for (const [limit, burst_limit] of cases) {
    await node.call("DELETE", "/v1/limits/eve").catch(() => {});
    await node.call("PUT", "/v1/limits/eve", { match: { user: "eve" }, ...limit });
    await page.goto(`${node.url}/console/limit?name=eve&edit=1`);
    await input(page, "Algorithm").selectOption("token_bucket");
    await input(page, "Rate").fill("100");
    await submit(page);
    if ("algorithm" in limit) await press(page, "Save and reset");
    await saved(page);
    expect(await node.get("/v1/limits/eve")).toMatchObject({ requests_per_minute: 100, burst_limit });
  }
});

test("a ban on all traffic is saved only after a question", async ({ page, node }) => {
  for (const user of ["ann", "bob"]) await node.call("POST", "/v1/acquire", { endpoint: "api/a", labels: { user } });
  /** @param {string} rate @param {string} label @param {string} value */
  async function create(rate, label, value) {
    await page.goto(`${node.url}/console/limit`);
    await input(page, "Name").fill("ban");
    await input(page, "Condition name 1").fill(label);
    await input(page, "Condition value 1").fill(value);
    await input(page, "Rate").fill(rate);
    await submit(page);
  }

  for (const [rate, label, value, question] of [
    ["0", "", "", "denies every request."],
    ["0/min", "endpoint", "/*", "denies every request."],
    ["0", "ip", "0.0.0.0/0", "denies every request with the label ip."],
    ["0", "endpoint", "/api/*", "matches all recent traffic: 2 requests."],
  ]) {
    await create(rate, label, value);
    await expect(page.getByRole("dialog")).toContainText(question);
    await press(page, "Cancel");
    expect((await node.request("GET", "/v1/limits/ban")).status).toBe(404);
  }

  await create("0", "user", "ann");
  await saved(page);
  await page.getByRole("link", { name: "Edit" }).click();
  await page.getByRole("button", { name: "Remove condition 1" }).click();
  await submit(page);
  await expect(page.getByRole("dialog")).toBeVisible();
  await expectAccessible(page);
  await press(page, "Ban all traffic");
  await saved(page);
  expect((await node.request("POST", "/v1/acquire", { endpoint: "other" })).status).toBe(429);
});

test("a ban in shadow mode gets the question when it is enforced", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit`);
  await input(page, "Name").fill("ban");
  await input(page, "Rate").fill("0");
  await input(page, "Shadow mode").check();
  await submit(page);
  await saved(page);

  await page.goto(`${node.url}/console/limits`);
  await choose(rows(page, "Limits", "ban"), "Enforce");
  await expect(page.getByRole("dialog")).toContainText("denies every request.");
  await press(page, "Ban all traffic");
  await expect.poll(async () => (await node.get("/v1/limits/ban")).shadow).toBe(false);
});
