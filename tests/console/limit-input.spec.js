// What the forms store for the text that a user enters.

import { HOSTILE, expect, test } from "./harness/index.js";

/** @import { Page } from "./harness/index.js" */

test.use({ config: { rate_limits: {} } });

/** @param {Page} page @param {string} label */
const input = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page @param {string} name */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** @param {Page} page */
async function save(page) {
  await press(page, "Save changes");
  await expect(page).not.toHaveURL(/edit=/);
}

test("a condition is read as the configuration file reads a list", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/base", { rate: "9/s" });
  await node.call("PUT", "/v1/limits/listed", { match: { user: "a" }, except: { team: "a" }, rate: "9/s" });
  const edit = () => page.goto(`${node.url}/console/limit?name=listed&edit=1`);
  /** @type {[string, string | string[]][]} */
  const cases = [
    ["[mallory, eve]", ["mallory", "eve"]],
    [" [ mallory ] ", "mallory"],
    [`'mallory' , "Doe, Jane", O'Brien`, ["mallory", "Doe, Jane", "O'Brien"]],
    [`[" eve ", '[a', 'it''s']`, [" eve ", "[a", "it's"]],
    ["[lang]/docs/[slug]", "[lang]/docs/[slug]"],
  ];
  for (const [text, stored] of cases) {
    await edit();
    await input(page, "Condition name 1").fill(" user ");
    await input(page, "Condition value 1").fill(text);
    await input(page, "Exception 1 condition value 1").fill(text);
    await save(page);
    const { match, except } = await node.get("/v1/limits/listed");
    expect([match, except], text).toEqual([{ user: stored }, { team: stored }]);
  }

  await edit();
  for (const text of ["[mallory, eve", "mallory, eve]", '"mallory, eve', "[a, b], [c]"]) {
    await input(page, "Condition value 1").fill(text);
    await press(page, "Save changes");
    await expect(page.getByRole("group", { name: "Applies to requests with" }), text).toContainText("Close each");
  }
  await input(page, "Condition value 1").fill("a");
  await input(page, "Count separately by").fill("[user, ip/64]");
  await input(page, "Replaces").fill('["base"]');
  await press(page, "Save changes");
  await press(page, "Save and reset");
  await expect(page).not.toHaveURL(/edit=/);
  expect(await node.get("/v1/limits/listed")).toMatchObject({ by: ["user", "ip/64"], replaces: ["base"] });
});

test("spaces around an entered value are removed, unless it is quoted", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/daily", { by: "user", rate: "1/day" });
  const remaining = async (/** @type {string} */ user) =>
    (await node.get(`/v1/buckets/daily?${new URLSearchParams({ user })}`)).remaining;
  for (const [text, user] of [
    [" ann ", "ann"],
    ['" bob"', " bob"],
    ['"cy"', '"cy"'],
    [HOSTILE[1], HOSTILE[1]],
  ]) {
    await page.goto(`${node.url}/console/try`);
    await input(page, "Prefix").fill(" app ");
    await input(page, "Label name 1").fill(" user");
    await input(page, "Label value 1").fill(text);
    await page.reload();
    await expect(input(page, "Label value 1")).toHaveValue(text.trim());
    await press(page, "Send request");
    await expect(page.getByRole("heading", { name: "Allowed" })).toBeVisible();
    expect(await remaining(user), text).toBe(0);
  }

  await page.goto(`${node.url}/console/access`);
  await press(page, "Create token");
  await page.getByRole("textbox", { name: /^Name/ }).fill(" ci ");
  await input(page, "Label name 1").fill("team ");
  await input(page, "Label value 1").fill("search ");
  await press(page, "Create");
  await press(page, "Done");
  expect((await node.get("/v1/tokens")).tokens).toMatchObject([{ name: "ci", labels: { team: "search" } }]);
});
