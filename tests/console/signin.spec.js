import { expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @param {import("./harness/index.js").Page} page @param {string} token */
async function submit(page, token) {
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Sign in" }).click();
}

test("a shared link survives sign-in, and sign-out reaches every tab", async ({ page, context, node }) => {
  const token = await node.secure();
  const shared = `${node.url}/console/?range=300`;
  await page.goto(shared);
  await submit(page, "tg_wrong");
  await expect(page.getByLabel("Token")).toHaveAttribute("aria-invalid", "true");
  await expectAccessible(page);
  await screenshots(page, "signin");

  await submit(page, token);
  await expect(page).toHaveURL(shared);
  await expect(page.getByRole("button", { name: "5 min", exact: true })).toHaveAttribute("aria-pressed", "true");
  expect(await page.evaluate(() => JSON.stringify([document.cookie, localStorage, sessionStorage]))).not.toContain(
    token,
  );

  const other = await context.newPage();
  await other.goto(node.url);
  await other.getByRole("button", { name: "Sign out" }).click();
  for (const tab of [page, other]) await expect(tab.getByRole("heading", { name: "Sign in" })).toBeVisible();
});

test("sign-in returns only to console pages", async ({ page, node }) => {
  const token = await node.secure();
  await page.goto(`${node.url}/console/signin?next=/console/../health`);
  await submit(page, token);
  await expect(page).toHaveURL(`${node.url}/console/`);
});

test("revoking the token returns an open console to sign-in", async ({ page, node }) => {
  const token = await node.token({ scopes: ["read"] });
  await signIn(page, node, token);
  await page.goto(node.url);
  await expect(page.locator("body")).toHaveAttribute("data-link", "live");

  const { token_id } = await node.call("GET", "/v1/session", undefined, token);
  await node.call("DELETE", `/v1/tokens/${token_id}`);
  await expect(page.getByRole("heading", { name: "Sign in" })).toBeVisible();
});

test("sign-in explains a failover from another host", async ({ page, node }) => {
  await node.secure();
  await page.goto(`${node.url}/console/cluster#moved`);
  await expect(page.getByText("The previous node stopped responding")).toBeVisible();
});
