import { readFile } from "node:fs/promises";
import { expect, expectAccessible, HOSTILE, screenshots, signIn, test } from "./harness/index.js";
/** @import { Page } from "./harness/index.js" */

/** @param {Page} page @param {string} name */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** @param {Page} page @param {string} row @param {string} action */
async function choose(page, row, action) {
  await page.getByRole("row").filter({ hasText: row }).getByRole("button", { name: "Actions" }).click();
  await page.getByRole("menuitem", { name: action }).click();
}

test("the first admin token signs the user in, and revoking it signs the user out", async ({ page, node }) => {
  await page.goto(`${node.url}/console/access`);
  await expect(page.getByText("No tokens yet")).toBeVisible();
  await screenshots(page, "access-empty");
  await press(page, "Create admin token");
  await expect(page.getByText("Clients without a token will be rejected")).toBeVisible();
  await press(page, "Create");
  const token = await page.locator(".secret code").innerText();
  expect((await node.request("GET", "/v1/limits")).status).toBe(401);
  await press(page, "Done");

  await expect(page.getByText("this session")).toBeVisible();
  const readable = await page.evaluate(() => JSON.stringify([document.cookie, localStorage, sessionStorage]));
  expect(readable + (await page.content())).not.toContain(token);
  await choose(page, "this session", "Revoke");
  await page.getByLabel("Type revoke to confirm").fill("revoke");
  await screenshots(page, "access-revoke");
  await press(page, "Revoke");
  await expect(page).toHaveURL(/signin/);
  expect((await node.request("GET", "/v1/limits", undefined, token)).status).toBe(401);
});

test("the form and its command create the same token", async ({ page, node }) => {
  await signIn(page, node, await node.secure());
  await page.goto(`${node.url}/console/access`);
  await press(page, "Create token");
  const name = `-${HOSTILE[1]}`;
  await page.getByRole("textbox", { name: /^Name/ }).fill(name);
  await page.getByLabel("Expires after").fill("90");
  await page.getByLabel("Read limits").check();
  await page.getByLabel("Label name 1").fill("team");
  await page.getByLabel("Label value 1").fill(HOSTILE[0]);
  await page.getByLabel("Prefixes").fill("web, *");
  await press(page, "Create");
  await expect(page.getByLabel("Prefixes")).toHaveAccessibleDescription(/cannot combine/i);
  await page.getByLabel("Prefixes").fill("web, app");
  await expectAccessible(page);
  await screenshots(page, "access-create");
  await node.shell(await page.locator("dialog .command code").innerText());
  await press(page, "Create");
  await press(page, "Done");

  const created = (await node.get("/v1/tokens")).tokens.filter((/** @type {any} */ token) => token.name === name);
  expect(created).toHaveLength(2);
  for (const token of created) {
    expect(token).toMatchObject({
      scopes: ["acquire", "read"],
      prefixes: ["app", "web"],
      labels: { team: HOSTILE[0] },
    });
    expect(token.expires_ms - token.created_ms).toBe(90 * 86_400_000);
  }

  await choose(page, created[0].id, "Revoke");
  await node.shell(await page.locator("dialog .command code").innerText());
  await press(page, "Cancel");
  await expect(page.getByText(created[0].id)).toBeHidden();
});

test("names are text, and a restricted token sees only itself", async ({ page, node }) => {
  await signIn(page, node, await node.secure());
  for (const name of HOSTILE)
    await node.call("POST", "/v1/tokens", { name, scopes: ["read", "llm"], labels: { team: name } });
  await node.call("POST", "/v1/tokens", { name: "expired", scopes: ["jobs"], ttl_ms: 1 });
  await node.call("POST", "/v1/tokens", { name: "endless", scopes: ["acquire"], ttl_ms: 9e18 });
  await page.goto(`${node.url}/console/access`);
  for (const name of [...HOSTILE, "Expired"]) await expect(page.getByRole("table")).toContainText(name);
  await expectAccessible(page);
  await screenshots(page, "access-tokens");

  await signIn(page, node, await node.token({ scopes: ["read"], labels: { team: "search" } }));
  await page.goto(`${node.url}/console/access?tab=audit`);
  await expect(page.getByRole("main")).toContainText(/Your access.*search/);
  await expect(page.getByRole("button", { name: "Create token" })).toBeDisabled();
  await screenshots(page, "access-own");
});

test("the audit log shows what changed, loads older entries and exports them", async ({ page, node }) => {
  await signIn(page, node, await node.secure());
  await node.call("POST", "/v1/tokens", { name: HOSTILE[0], scopes: ["read"] });
  const put = (/** @type {string} */ name, rate = 5) => node.call("PUT", `/v1/limits/${name}`, { rate, per: "1m" });
  await Promise.all(Array.from({ length: 100 }, (_, index) => put(`route-${index}`)));
  await page.goto(`${node.url}/console/access?tab=audit`);
  await expect(page.getByText("Showing the latest 100")).toBeVisible();
  await put("route-7", 8);
  await expect(page.getByRole("row").nth(1)).toContainText("Requests per minute 5 → 8");
  await expectAccessible(page);
  await screenshots(page, "access-audit");
  await choose(page, "Limit changed", "Show details");
  await expect(page.getByRole("dialog")).toContainText("5 → 8");
  await screenshots(page, "access-entry");
  await press(page, "Close");

  await page.getByLabel("Filter changes").fill("onerror");
  await expect(page.getByRole("table")).toContainText(HOSTILE[0]);
  await page.reload();
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, "Export CSV")]);
  expect((await readFile(await file.path(), "utf8")).trim().split("\n")).toEqual([
    expect.stringContaining("number,time"),
    expect.stringContaining("token_created"),
  ]);
  expect(await node.shell(await page.locator(".command code").innerText())).toContain("route-7");
});

test("two clusters on one host keep separate sessions", async ({ page, node, servers }) => {
  const nodes = [node, await servers.node({})];
  for (const each of nodes) await signIn(page, each, await each.secure());
  for (const each of nodes) {
    await page.goto(`${each.url}/console/access`);
    await expect(page.getByText("this session")).toBeVisible();
  }
});

test("the audit log is searched for the caller of a reset, a correction or a ban, however old", async ({
  page,
  node,
}) => {
  const put = (/** @type {string} */ name, limit = {}) =>
    node.call("PUT", `/v1/limits/${name}`, { rate: "5/h", ...limit });
  await put("hourly", { by: "user" });
  for (const user of ["mallory", HOSTILE[0]])
    await node.call("DELETE", `/v1/buckets/hourly?${new URLSearchParams({ user })}`);
  await node.call("PATCH", "/v1/buckets/hourly?user=mallory&prefix=shop", { used: 2 });
  await put("blocked", { match: { user: ["eve", "mallory"] }, rate: 0 });
  await Promise.all(Array.from({ length: 100 }, (_, index) => put(`route-${index}`)));

  const entries = page.getByRole("table", { name: "Audit log" }).locator("tbody tr");
  await page.goto(`${node.url}/console/access?tab=audit`);
  await expect(page.getByText("Showing the latest 100")).toBeVisible();
  await page.getByLabel("Filter changes").fill("mallory");
  await expect(entries).toHaveText([/Limit created.*blocked/, /usage set.*shop: user=mallory/, /reset.*user=mallory/]);
  await page.getByLabel("Filter changes").fill("reset user=<img");
  await expect(entries).toContainText([`user=${HOSTILE[0]}`]);
  await expect(entries).toHaveCount(1);

  await page.goto(`${node.url}/console/access?tab=audit`);
  await press(page, "Load all");
  await expect(page.getByText("Showing the latest 100")).toBeHidden();
  await page.getByRole("button", { name: "Time" }).click();
  await expect(entries.filter({ hasText: "Bucket reset" })).toHaveCount(2);
});

test("an acquire token of any prefix is flagged, as on the command line", async ({ page, node }) => {
  await node.call("POST", "/v1/tokens", { name: "roaming", scopes: ["acquire"], prefixes: ["*"] });
  await node.call("POST", "/v1/tokens", { name: "storefront", scopes: ["acquire"] });
  await node.call("POST", "/v1/tokens", { name: "monitor", scopes: ["read"] });
  await page.goto(`${node.url}/console/access`);

  const row = (/** @type {string} */ name) => page.getByRole("row").filter({ hasText: name });
  await expect(row("roaming")).toContainText("Any prefix, so it can evade its limits");
  await expect(row("storefront")).toContainText("Prefix app");
  await expect(row("monitor")).toContainText("Unrestricted");
});
