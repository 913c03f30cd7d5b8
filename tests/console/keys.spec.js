import { test, expect, signIn, expectAccessible, screenshots } from "./harness/index.js";
import { addProvider, chat, choose, complete, fill, submit } from "./harness/llm.js";

/** @import { Node } from "./harness/index.js" */

/** @param {Node} node @param {string} name */
async function settings(node, name) {
  const { models, jobs, expires_ms, limits } = await node.get(`/v1/keys/${name}`);
  const sizes = limits.map((/** @type {any} */ limit) => [limit.name, limit.limit]);
  return { models, jobs, expires: expires_ms !== null, ...Object.fromEntries(sizes) };
}

test("a key is created as its command says, and its secret is shown once", async ({ page, node, provider }) => {
  await addProvider(node, provider);
  await page.goto(`${node.url}/console/keys`);
  await expect(page.getByText("No keys yet")).toBeVisible();
  await page.getByRole("button", { name: "Create key" }).click();
  await fill(page, { Team$: "search", "Monthly budget": "lots", "Tokens per": "9000" });
  await submit(page);
  await expect(page.getByLabel(/^Monthly budget/)).toHaveAttribute("aria-invalid", "true");
  await screenshots(page, "keys-create");

  await page.getByText("Team and user budgets").click();
  await page.getByText("Models, expiry").click();
  await page.getByLabel("Allow batch jobs").check();
  const command = await fill(page, {
    "Monthly budget": "$1,500.25",
    "User daily": "5",
    Allowed: "paid, gpt-*",
    Expires: "30",
  });
  await expectAccessible(page);
  await submit(page);
  const key = await page.locator(".secret code").innerText();
  await screenshots(page, "keys-secret");
  await page.getByRole("button", { name: "Done" }).click();
  expect(await chat(node, { key })).toBe(200);
  await expect(page.getByRole("table")).toContainText("$1.20 of $1,500.25 a month");
  expect(await page.content()).not.toContain(key);
  await expectAccessible(page);

  const created = await settings(node, "search");
  expect(created).toEqual({
    models: ["paid", "gpt-*"],
    jobs: true,
    expires: true,
    "key.search.month": 1_500_250_000,
    "key.search.user-day": 5_000_000,
    "key.search.tpm": 9000,
  });
  await node.shell(command);
  expect(Object.values(await settings(node, "search-2"))).toEqual(Object.values(created));
});

test("an edit changes only the edited limits", async ({ page, node }) => {
  const limits = { budgets: ["$100/month"], team_budgets: ["$200/week"], tpm: 1000, rpm: 10 };
  await node.call("POST", "/v1/keys", { team: "a.b", ...limits });
  await page.goto(`${node.url}/console/keys`);
  await choose(page, "a.b", "Edit limits");
  await expect(page.getByLabel("Team weekly")).toHaveValue("200");
  await screenshots(page, "keys-edit");
  await node.call("PATCH", "/v1/keys/a.b", { rpm: 77 });
  const command = await complete(page, { Monthly: "0", "Team weekly": "", "Tokens per": "" });
  await expect(page.getByText("Budget used up")).toBeVisible();

  const expected = { models: ["*"], jobs: false, expires: false, "key.a.b.month": 0, "key.a.b.rpm": 77 };
  expect(await settings(node, "a.b")).toEqual(expected);
  await node.call("PATCH", "/v1/keys/a.b", { ...limits, rpm: 77 });
  await node.shell(command);
  expect(await settings(node, "a.b")).toEqual(expected);
});

test("rotating and revoking disable the old secret", async ({ page, node, provider }) => {
  await addProvider(node, provider);
  const { token } = await node.call("POST", "/v1/keys", { team: "search" });
  await signIn(page, node, await node.secure());
  await page.goto(`${node.url}/console/keys`);
  await choose(page, "search", "Rotate secret");
  const rotate = await fill(page);
  await submit(page);
  const key = await page.locator(".secret code").innerText();
  await page.getByRole("button", { name: "Done" }).click();
  expect([await chat(node, { key: token }), await chat(node, { key })]).toEqual([401, 200]);

  await choose(page, "search", "Revoke");
  const revoke = await complete(page, { Type: "search" });
  expect(await chat(node, { key })).toBe(401);
  await node.call("POST", "/v1/keys", { team: "search" });
  await node.shell(`${rotate}\n${revoke}`);
  expect((await node.get("/v1/keys")).keys).toEqual([]);
});

test("a limit in shadow mode is not shown as enforced", async ({ page, node }) => {
  await node.call("POST", "/v1/keys", { team: "search", budgets: ["$0/month"], rpm: 10 });
  for (const path of ["/v1/limits/key.search.month", "/v1/limits/key.search.rpm"])
    await node.call("PUT", path, { ...(await node.get(path)), shadow: true });
  await page.goto(`${node.url}/console/keys`);
  await expect(page.getByText("Shadow mode: not enforced")).toHaveCount(2);
  await expect(page.getByRole("table")).toContainText("Active");
  await screenshots(page, "keys-shadow");
});
