import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

test("the command of an empty overview creates traffic", async ({ page, node }) => {
  await page.goto(node.url);
  await expect(page.getByText("No recent traffic")).toBeVisible();
  await expect(page.getByRole("link", { name: "Create a limit" })).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "overview-empty");

  await node.shell(await page.locator(".command code").innerText());
  await expect(page.getByText("No recent traffic")).toBeHidden();
  await expect(page.locator(".stat", { hasText: "Allowed" })).toContainText("1 in the last minute");
});

test("denied keys appear live, as text, and focus stays in place", async ({ page, node }) => {
  await node.shell("echo '{name: search, by: [user], rate: 1, per: 1h}' | tollgate limits put -");
  await page.goto(node.url);
  const focused = page.getByRole("link", { name: "All limits" });
  await focused.focus();

  const user = HOSTILE[0];
  await expect(async () => {
    await node.request("POST", "/v1/acquire", { endpoint: "search", labels: { user } });
    await expect(page.locator(".card", { hasText: "Keys denied most" })).toContainText(user, { timeout: 200 });
  }).toPass({ intervals: [0] });
  await expect(focused).toBeFocused();
  await expect(page.getByRole("img", { name: /Decisions per second.*Denied/ }).locator("canvas")).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "overview");
});

test("the dialog and its command both override the mode", async ({ page, node }) => {
  await page.goto(node.url);
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Override mode" }).click();
  await dialog.getByLabel("Mode").selectOption("emergency");
  const command = await dialog.locator(".command code").innerText();
  await expectAccessible(page);
  await screenshots(page, "overview-mode");
  await dialog.getByRole("button", { name: "Override" }).click();
  await expect.poll(async () => (await node.get("/v1/mode")).mode).toBe("emergency");

  await page.getByRole("button", { name: "End override" }).click();
  await dialog.getByRole("button", { name: "End override" }).click();
  await expect(page.getByText("Normal mode")).toBeVisible();
  expect((await node.get("/v1/mode")).chosen_until_ms).toBeUndefined();

  await node.shell(command);
  await expect(page.getByText("Emergency mode")).toBeVisible();
});

test("a failed read is marked until it recovers", async ({ page, node }) => {
  await page.goto(node.url);
  await expect(page.locator(".plot").first()).toBeVisible();
  await page.route("**/v1/overview/history*", (route) => route.abort());
  await expect(page.getByText("Not current")).toBeVisible();
  await page.unroute("**/v1/overview/history*");
  await expect(page.getByText("Not current")).toBeHidden();
});

test("a read token cannot override the mode", async ({ page, node }) => {
  await signIn(page, node, await node.token({ scopes: ["read"] }));
  await page.goto(node.url);
  const override = page.getByRole("button", { name: "Override mode" });
  await expect(override).toBeDisabled();
  await expect(override).toHaveAccessibleDescription(/admin scope/);
});

test("a bound token sees its own access and a lost connection", async ({ page, node }) => {
  await signIn(page, node, await node.token({ scopes: ["read", "acquire"], prefix: "app", labels: { team: "a" } }));
  await page.goto(node.url);
  await expect(page.locator(".facts")).toContainText("team=a");
  await expect(page.locator(".stat")).toHaveCount(0);
  await expectAccessible(page);
  await screenshots(page, "overview-bound");

  await node.kill();
  await expect(page.locator("#banner")).toContainText("Connection lost");
  await node.start();
  await expect(page.locator("#banner")).toBeEmpty();
});

test("the denied keys include the callers of bans and of other limits without by", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/blocked", { match: { user: ["eve", HOSTILE[0]] }, rate: 0 });
  await node.call("PUT", "/v1/limits/acme", { match: { user: "acme" }, rate: "1/day" });
  await node.call("PUT", "/v1/limits/pool", { match: { endpoint: "pool" }, rate: "1/day" });
  await page.goto(node.url);

  const keys = page.locator(".card", { hasText: "Keys denied most" }).getByRole("link", { name: " · " });
  const requests = [
    ...["eve", HOSTILE[0], "acme"].map((user) => ({ endpoint: "search", labels: { user } })),
    { endpoint: "export", labels: { user: "ann" }, limit: { rate: "1/day" } },
    { endpoint: "pool" },
  ];
  const expected = [`${HOSTILE[0]} · blocked`, "acme · acme", "ann · request/limit", "eve · blocked"];
  await expect(async () => {
    for (const request of requests) await node.request("POST", "/v1/acquire", request);
    expect((await keys.allTextContents()).sort()).toEqual(expected);
  }).toPass();
});

test("a ban is among the denied keys without a recording", async ({ page, servers }) => {
  const limits = [{ name: "blocked", match: { user: ["eve", "mallory"] }, rate: 0 }];
  const node = await servers.node({ limits, metrics: { record_decisions: false } });
  await page.goto(node.url);
  await expect(async () => {
    await node.request("POST", "/v1/acquire", { endpoint: "search", labels: { user: "eve" } });
    expect(await page.locator(".card", { hasText: "Keys denied most" }).textContent()).toContain("eve · blocked");
  }).toPass();
});
