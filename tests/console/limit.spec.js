// One limit: its view, the editor and replays.

import { writeFile } from "node:fs/promises";
import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Page } from "./harness/index.js" */

const SEARCH = {
  name: "search",
  match: { endpoint: "search" },
  by: ["user"],
  algorithm: "sliding_window",
  rate: 8,
  per: "1w",
};
test.use({ config: { limits: [SEARCH] } });

/** @param {Page} page @param {string} label */
const input = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page @param {string} name */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** @param {Page} page */
async function save(page) {
  await press(page, "Save changes");
  await expect(page).not.toHaveURL(/edit=/);
}

test("creating a limit places errors at their field and never overwrites", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit`);
  await input(page, "Name").fill("search");
  await input(page, "Condition name 1").fill("endpoint");
  await input(page, "Condition value 1").fill("a, b/*");
  await input(page, "Rate").fill("7");
  await input(page, "Period").fill("soon");
  await press(page, "Create limit");
  await expect(input(page, "Period")).toHaveAttribute("aria-invalid", "true");
  await input(page, "Period").fill("1h");
  await press(page, "Create limit");
  await expect(input(page, "Name")).toHaveAccessibleDescription(/already exists/);
  await expectAccessible(page);

  await input(page, "Name").fill("fresh");
  await page.reload();
  await expect(page.getByText("7 requests per hour in total.")).toBeVisible();
  await press(page, "Create limit");
  await expect(page.getByRole("heading", { name: "fresh" })).toBeVisible();
  expect(await node.get("/v1/limits/fresh")).toMatchObject({ match: { endpoint: ["a", "b/*"] }, rate: 7, per: "1h" });

  await page.getByRole("link", { name: "Edit" }).click();
  await input(page, "Rate").fill("3");
  await save(page);
  expect(await node.get("/v1/limits/fresh")).toMatchObject({ rate: 3, algorithm: "sliding_window" });
});

test("saving an untouched form, or running its command, changes nothing", async ({ page, node }) => {
  const limits = [
    {
      match: { user: [...HOSTILE.map((text) => text.slice(0, 60)), "Doe, Jane", " c\\n"], ["__proto__"]: "[x" },
      rate: 0,
    },
    { prefix: "shop", by: ["ip/64", "user"], rate: 500, per: "1s", max_debt: 0, max_loss: 0, slices: { ttl: "1s" } },
    { algorithm: "fixed_window", unit: "cost_micros", rate: 5e6, per: "1mo", calendar: "Europe/Berlin", shadow: true },
    { algorithm: "concurrency", rate: 0, burst_limit: 4, ttl: "30s", on_unavailable: "deny", scope: "region" },
    { algorithm: "leaky_bucket", requests_per_minute: 60, adaptive: true, consistency: "eventual" },
  ];
  for (const [index, limit] of limits.entries()) {
    const stored = await node.call("PUT", `/v1/limits/-${index}`, limit);
    await page.goto(`${node.url}/console/limit?name=-${index}&edit=1`);
    const command = await page.locator(".command code").innerText();
    await save(page);
    expect(await node.get(`/v1/limits/-${index}`)).toEqual(stored);
    await node.shell(command);
    expect(await node.get(`/v1/limits/-${index}`)).toEqual(stored);
  }
});

test("the text editor can remove a limit's whole scope, after a question about its usage", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit?name=search&edit=1`);
  await expect(page.getByText("The configuration file defines this limit")).toBeVisible();
  await press(page, "Edit as JSON");
  await input(page, "Definition").fill('{"name": "search", "rat": 3}');
  await press(page, "Apply");
  await expect(page.getByRole("dialog")).toContainText("unknown field");
  await expect(page.locator("dialog .field-error code").first()).toHaveText("rat");
  await screenshots(page, "limit-text");
  await input(page, "Definition").fill('{"name": "search", "requests_per_minute": 3}');
  await press(page, "Apply");
  await expect(page.getByText(/resets all usage.*applies to every request/)).toBeVisible();
  await press(page, "Save changes");
  await expect(page.getByRole("dialog")).toContainText("a change from user to no label resets the usage of search");
  expect((await node.get("/v1/limits/search")).by).toEqual(["user"]);
  const command = await page.locator("dialog .command code").innerText();
  await press(page, "Save and reset");
  await expect(page.getByRole("heading", { name: "Top keys" })).toBeVisible();
  const saved = await node.get("/v1/limits/search");
  expect([saved.match, saved.by, saved.requests_per_minute]).toEqual([undefined, undefined, 3]);

  await node.call("PUT", "/v1/limits/search", SEARCH);
  await node.shell(command);
  expect(await node.get("/v1/limits/search")).toEqual(saved);
});

test("an outdated draft is rejected, even after a reload", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit?name=search&edit=1`);
  await input(page, "Rate").fill("3");
  await node.call("PUT", "/v1/limits/search", { ...SEARCH, rate: 99 });
  await page.reload();
  await expect(page.getByText("Rate: 99 → 3")).toBeVisible();
  await press(page, "Save changes");
  await page.getByRole("link", { name: "load the current version" }).click();
  await expect(input(page, "Rate")).toHaveValue("99");
});

test("a limit is duplicated, and its page reports a deletion", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit?name=search`);
  await press(page, "More actions");
  await page.getByRole("menuitem", { name: "Duplicate" }).click();
  await expect(page.locator(".command")).toContainText("search-copy");
  await press(page, "Create limit");
  await expect(page.getByText("No active keys")).toBeVisible();
  await screenshots(page, "limit-idle");
  await node.call("DELETE", "/v1/limits/search-copy");
  await expect(page.getByText("This limit does not exist")).toBeVisible();
});

test("a draft is replayed on recorded requests and on a log, without being saved", async ({ page, node }) => {
  for (let sent = 0; sent < 6; sent++)
    await node.call("POST", "/v1/acquire", { endpoint: "search", labels: { user: "ada" } });
  await page.goto(`${node.url}/console/limit?name=search`);
  await expect(page.getByRole("table", { name: "Top keys" })).toContainText(/user=ada.*6 used 2 of 8 left/);
  await expectAccessible(page);

  await page.getByRole("link", { name: "Edit" }).click();
  await input(page, "Rate").fill("2");
  await press(page, "Replay");
  const denied = page.locator(".stat", { hasText: "Newly denied" }).locator(".stat-value");
  await expect(denied).toHaveText("4");
  await expectAccessible(page);
  expect(await node.shell(await page.locator(".command code").last().innerText())).toContain("ada");

  const lines = [1, 2, 3].map(
    (second) => `192.0.2.7 - - [10/Oct/2025:13:55:0${second} +0000] "GET /search HTTP/1.1" 200 5\n`,
  );
  await writeFile(`${node.folder}/my access.log`, lines.join(""));
  await input(page, "Traffic").selectOption("log");
  await expect(page.getByText("This result is for earlier settings")).toBeVisible();
  await input(page, "Access log").setInputFiles(`${node.folder}/my access.log`);
  await press(page, "Replay");
  await expect(denied).toHaveText("1");
  await screenshots(page, "limit-log");
  expect(await node.shell(await page.locator(".command code").last().innerText())).toContain("192.0.2.7");
  expect((await node.get("/v1/limits/search")).rate).toBe(8);
});

test("invalid fields and a taken name are all reported while typing", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit`);
  await input(page, "Name").fill("search");
  await input(page, "Period").fill("soon");
  await input(page, "Rate").fill("-1");
  await expect(input(page, "Rate")).toHaveAccessibleDescription(/at least 0/);
  await expect(input(page, "Period")).toHaveAttribute("aria-invalid", "true");
  await expect(input(page, "Name")).toHaveAccessibleDescription(/already exists/);
  await expect(input(page, "Rate")).toBeFocused();
  await screenshots(page, "limit-invalid");

  await input(page, "Rate").fill("1");
  await input(page, "Period").fill("1h");
  await expect(page.getByText("Check Name.", { exact: true })).toBeVisible();
  await expect(page.locator(".command")).toHaveCount(0);
  await input(page, "Name").fill("search-2");
  await expect(page.locator(".command")).toContainText("search-2");
  await expect(page.locator("[aria-invalid]")).toHaveCount(0);
});

test("a reader sees what a shared draft changes, and why it cannot be saved", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit?name=search&edit=1`);
  await input(page, "Rate").fill("3");
  await input(page, "Shadow mode").check();
  await signIn(page, node, await node.token({ scopes: ["read"] }));
  await page.reload();
  await expect(page.locator(".notice.info p")).toHaveText(["Rate: 8 → 3", "Shadow mode: off → on"]);
  await expect(page.locator(".form-actions")).toHaveText([/admin scope.*Save changes/, /admin scope.*Replay/]);
  await screenshots(page, "limit-shared");
});

test("a bound token does not see its own bucket described as shared", async ({ page, node }) => {
  await node.call("POST", "/v1/acquire", { endpoint: "search", labels: { user: "42" } });
  await signIn(page, node, await node.token({ scopes: ["read"], labels: { user: "42" } }));
  for (const path of ["limits", "bucket", "limit?name=search"]) {
    await page.goto(`${node.url}/console/${path}`);
    await expect(page.getByRole("main")).toContainText(/8 requests per (week|7 days) ?for (your requests|each user)/);
    await expect(page.getByRole("main")).not.toContainText(/in total|shared bucket/i);
  }
  await expect(page.getByText("whether each user is counted separately")).toBeVisible();
  await screenshots(page, "limit-bound");
});
