// Limits with plans: their fields, a key's recorded usage, its export, and credits.

import { readFile } from "node:fs/promises";
import { choose, loaded, menuItem, press, rows, submit } from "./harness/controls.js";
import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Node, Page } from "./harness/index.js" */

const monthly = {
  name: "monthly",
  by: ["customer"],
  algorithm: "fixed_window",
  rate: "2/month",
  calendar: "utc",
  rate_by: { label: "plan", values: { pro: 5, enterprise: 5_000_000 } },
  anchor: "billing_day",
  record: true,
  warn_at: [80, 100],
};
test.use({ config: { limits: [monthly] } });

/** @param {Page} page @param {string} label */
const input = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page @param {string} name */
const click = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** @param {Page} page @param {string} period */
const usagePlot = (page, period, limit = "monthly") =>
  page.getByRole("img", { name: `Usage of ${limit} by ${period}` });

/** @param {Page} page @param {Node} node @param {Record<string, string>} labels */
const lookUp = (page, node, labels) =>
  page.goto(
    `${node.url}/console/bucket?${new URLSearchParams(Object.entries(labels).map((pair) => ["label", pair.join("=")]))}`,
  );

/** @param {Node} node @param {number} count @param {Record<string, string>} labels */
async function send(node, count, labels) {
  for (let sent = 0; sent < count; sent++) await node.request("POST", "/v1/acquire", { endpoint: "search", labels });
}

/** @param {Page} page */
async function save(page) {
  await click(page, "Save changes");
  await expect(page).not.toHaveURL(/edit=/);
}

test("an edit preserves plans, anchor, warnings, lockout and recording", async ({ page, node }) => {
  const values = Object.fromEntries([...HOSTILE, " pro", "a, b"].map((plan, index) => [plan, index * 100]));
  await node.call("PUT", "/v1/limits/monthly", {
    ...monthly,
    rate_by: { label: "plan", values },
    lockout: ["15m", "1h"],
  });
  const before = await node.get("/v1/limits/monthly");
  await page.goto(`${node.url}/console/limit?name=monthly&edit=1`);
  await expect(input(page, "Warn at")).toBeVisible();

  // The draft passes through the URL, and a rate of 0 needs no confirmation.
  await input(page, "Rate").fill("0");
  await page.reload();
  await expect(page.locator(".notice", { hasText: "Unsaved draft" }).locator("p")).toHaveText(["Rate: 2 → 0"]);
  await screenshots(page, "plans-editor");
  await expectAccessible(page);
  await save(page);
  expect(await node.get("/v1/limits/monthly")).toEqual({ ...before, rate: 0 });

  await expect(
    page.getByText("0 requests per month for each customer, unless plan selects another rate."),
  ).toBeVisible();
  await expect(page.getByText("Ban", { exact: true })).toHaveCount(0);
  for (const text of [`plan=${HOSTILE[0]}`, "label billing_day", "15m, then 1h", "80%, 100%", "Recorded for each key"])
    await expect(page.locator(".facts")).toContainText(text);
  await screenshots(page, "plans-limit");
});

test("the editor removes and sets each field, and shows errors at their field", async ({ page, node }) => {
  const before = await node.get("/v1/limits/monthly");
  const edit = () => page.goto(`${node.url}/console/limit?name=monthly&edit=1`);
  await edit();
  for (const label of ["Plan label", "Billing day label", "Warn at"]) await input(page, label).fill("");
  await input(page, "Record usage").uncheck();
  await expect(page.getByText("Usage is no longer recorded.")).toBeVisible();
  await save(page);
  const { rate_by, anchor, warn_at, record, ...plain } = before;
  expect(await node.get("/v1/limits/monthly")).toEqual(plain);

  await edit();
  await page.getByText("Plans, usage and lockouts").click();
  await input(page, "Plan label").fill("tier");
  await input(page, "Plan name 1").fill("gold");
  for (const [label, invalid, error, valid] of [
    ["Plan value 1", "many", "Each plan needs a whole number", "1,000"],
    ["Warn at", "half", "Enter whole percentages", "50"],
    ["Warn at", "101", "percentages from 1 to 100", "50%, 90"],
    ["Lockout", "soon", "soon", "1m, 1h"],
  ]) {
    await input(page, label).fill(invalid);
    await expect(page.locator(".field", { has: input(page, label) }).getByRole("alert")).toContainText(error);
    await input(page, label).fill(valid);
  }
  await input(page, "Billing day label").fill("day");
  await input(page, "Record usage").check();
  await save(page);
  expect(await node.get("/v1/limits/monthly")).toEqual({
    ...before,
    rate_by: { label: "tier", values: { gold: 1000 } },
    anchor: "day",
    warn_at: [50, 90],
    lockout: ["1m", "1h"],
  });

  await edit();
  await click(page, "Remove plan 1");
  await save(page);
  await expect(page.getByText("The label tier holds the rate")).toBeVisible();

  await edit();
  await input(page, "Plan name 1").fill("sk-0123456789");
  await input(page, "Plan value 1").fill("9");
  await expect(page).not.toHaveURL(/draft=/);
  await input(page, "Algorithm").selectOption("token_bucket");
  await input(page, "Period").fill("1d");
  await expect(input(page, "Plan label")).toHaveAccessibleDescription(/needs a sliding_window/);
});

test("a key's plot has only its own allowed and denied units", async ({ page, node }) => {
  const ann = { customer: HOSTILE[0], plan: "pro" };
  await send(node, 8, ann);
  await send(node, 1, { customer: "bob" });
  await send(node, 3, {});
  await node.call("POST", "/v1/acquire", { prefix: "other", endpoint: "search", labels: ann });

  await lookUp(page, node, ann);
  await expect(page.getByText("5 requests allowed, 3 requests denied")).toBeVisible();
  await expect(usagePlot(page, "day")).toHaveAccessibleName(/Allowed: latest 5, peak 5\. Denied: latest 3/);
  await screenshots(page, "plans-usage");
  await expectAccessible(page);
  for (const range of ["3 days", "14 days"]) {
    await click(page, range);
    await page.reload();
    await expect(usagePlot(page, "hour")).toHaveAccessibleName(/Allowed: .*peak [1-5]\. Denied: .*peak [1-3]/);
  }
  await click(page, "Last month");
  await expect(usagePlot(page, "day")).toHaveAccessibleName(/No usage in this period/);

  await page.goto(`${node.url}/console/bucket?limit=monthly`);
  await expect(page.getByText("2 requests allowed, 1 request denied")).toBeVisible();
  await node.call("PUT", "/v1/limits/monthly", { ...monthly, record: false });
  await expect(page.getByText("Recorded usage")).toHaveCount(0);
});

test("a shadow limit shows its overage, and a bound token only its own usage", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/monthly", { ...monthly, calendar: "Asia/Kolkata", shadow: true });
  await node.call("PUT", "/v1/limits/total", { rate: "100/day", record: true });
  await send(node, 7, { customer: "ann", plan: "pro" });
  await send(node, 1, { customer: "bob" });
  await signIn(page, node, await node.token({ scopes: ["read"], labels: { customer: "ann", plan: "pro" } }));

  await page.goto(`${node.url}/console/bucket?usage.monthly=3d`);
  await expect(page.getByText("7 requests allowed (2 requests as overage), 0 requests denied")).toBeVisible();
  await expect(usagePlot(page, "hour")).toHaveAccessibleName(/Within quota: .* Overage: .* Denied: /);
  await expect(page.locator(".card", { hasText: "Recorded usage of total" })).toContainText("does not have access");
  await screenshots(page, "plans-overage");
  await expect(await menuItem(rows(page, "Buckets", "monthly"), "Grant credits")).toBeDisabled();
});

test("the export of a month equals that of its command", async ({ page, node }) => {
  for (const customer of ["zoë", "=1+1"]) await send(node, 3, { customer });
  await expect
    .poll(async () => (await node.get("/v1/usage/monthly")).rows)
    .toMatchObject([{ denied: 1 }, { denied: 1 }]);
  await page.goto(`${node.url}/console/limit?name=monthly`);

  /** @param {number} age @param {string} detail */
  async function exported(age, detail) {
    await click(page, "Export usage");
    await input(page, "Month").selectOption({ index: age });
    await input(page, "One row for each").selectOption(detail);
    await screenshots(page, "plans-export");
    const saved = page.waitForEvent("download");
    await node.shell(await submit(page, "Download CSV"));
    const csv = await readFile(await (await saved).path(), "utf8");
    expect(csv.replace("\ufeff", "")).toBe(
      (await readFile(`${node.folder}/${(await saved).suggestedFilename()}`, "utf8")).replace("\ufeff", ""),
    );
    return csv;
  }
  expect(await exported(0, "Key")).toMatch(/^\ufeffcustomer,.*'=1\+1,app,2,1,0,.*zoë,app,2,1,0,/s);
  expect(await exported(0, "Key and day")).toMatch(/zoë,app,[\d-]{10},2,1,0,/);
  expect((await exported(1, "Key")).trim()).toBe("customer,prefix,allowed,denied,overage,since,until");

  await click(page, "Export usage");
  await page.route("**/v1/usage/**", (route) =>
    route.fulfill({ status: 503, json: { detail: "the ledger is unavailable" } }),
  );
  await press(page, "Download CSV");
  await expect(page.getByRole("dialog")).toContainText("the ledger is unavailable");
});

test("credits are granted once for each ID, and only to windows", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/burst", { by: "customer", rate: "100/s" });
  const ann = { customer: HOSTILE[1], plan: "pro" };
  await send(node, 5, ann);
  await lookUp(page, node, ann);
  const row = rows(page, "Buckets", "monthly");

  /** @param {string} units */
  async function enter(units) {
    await choose(row, "Grant credits");
    await input(page, "Credits").fill(units);
    await input(page, "ID").fill("-INV 7");
  }
  await enter("500");
  await screenshots(page, "plans-credits");
  await expectAccessible(page);
  const command = await submit(page, "Grant credits");
  await expect(page.getByText("Credits granted")).toBeVisible();
  await expect(row).toContainText(/5 used 500 of 505 left.*credits for 500 requests/);
  expect(JSON.parse(await node.shell(`${command} --json`))).toMatchObject({ granted: 0 });

  await enter("500");
  await submit(page, "Grant credits");
  await expect(page.getByText("This ID has already granted its credits")).toBeVisible();
  await enter("0");
  await press(page, "Grant credits");
  await expect(input(page, "Credits")).toHaveAccessibleDescription(/must have 1 to/);
  await input(page, "Credits").fill("9");
  await press(page, "Grant credits");
  await expect(page.getByRole("dialog")).toContainText("already granted 500 units");
  await press(page, "Cancel");

  await expect(await menuItem(rows(page, "Buckets", "burst"), "Set usage")).toBeVisible();
  await expect(page.getByRole("menuitem", { name: "Grant credits" })).toHaveCount(0);

  await page.goto(`${node.url}/console/access?tab=audit`);
  const entry = page.getByRole("row", { name: /Credits granted/ }).first();
  await expect(entry).toContainText(`customer=${ann.customer}`);
  await expect(entry.getByRole("link", { name: "monthly" })).toBeVisible();
});

test("a bucket has no quota and no verdict until its plan is known", async ({ page, node }) => {
  const row = rows(page, "Buckets", "monthly");
  await lookUp(page, node, { customer: "ann", billing_day: "1" });
  await expect(page.getByText("Depends on the request")).toBeVisible();
  await choose(row, "Set usage");
  await input(page, "New usage").fill("900");
  await submit(page, "Set usage");
  await expect(row).toContainText(/900 requests used.*Add the label plan.*Depends on plan/);
  await expect(page.getByText("Add the label plan, which selects the rate.")).toBeVisible();
  await screenshots(page, "plans-unknown");

  await lookUp(page, node, { customer: "ann", plan: "enterprise" });
  await expect(page.getByText("Passes the stored limits")).toBeVisible();
  await lookUp(page, node, { customer: "ann", plan: "pro" });
  await expect(row).toContainText("900 used 0 of 5 left");
  await expect(page.getByText(/Passes again in/)).toBeVisible();
  await loaded(page);
});
