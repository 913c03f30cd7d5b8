// Networks, routes, exceptions and replacements in the editor and the views, and the comparison with traffic.

import { choose, rows, submit } from "./harness/controls.js";
import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Node, Page } from "./harness/index.js" */

const BASE = { name: "base", by: ["user"], algorithm: "sliding_window", rate: 2, per: "1h" };
test.use({ config: { rate_limits: {}, limits: [BASE] } });

/** @param {Page} page @param {string} label */
const input = (page, label) => page.getByLabel(label, { exact: true });

/** @param {Page} page @param {string} name */
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** @param {Page} page @param {string} name */
const fact = (page, name) => page.locator(".facts > div", { has: page.getByText(name, { exact: true }) }).locator("dd");

/** @param {Node} node @param {string} endpoint @param {Record<string, string>} labels */
const acquire = async (node, endpoint, labels) =>
  (await node.request("POST", "/v1/acquire", { endpoint, labels })).status;

/** @param {Page} page @param {string} name */
async function save(page, name) {
  await press(page, name);
  await expect(page.getByRole("heading", { name: "Top keys" })).toBeVisible();
}

test("the form creates a limit with a network, a route, exceptions and a replacement", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit`);
  await expect(input(page, "Algorithm")).toHaveAccessibleDescription(/sliding window for a period of a minute/);
  await input(page, "Name").fill("partner");
  await input(page, "Condition name 1").fill("endpoint");
  await input(page, "Condition value 1").fill("/users/{id:[0-9]{1,9}}, /search");
  await press(page, "Add condition");
  await input(page, "Condition name 2").fill("ip");
  await input(page, "Condition value 2").fill("203.0.113.0/24");
  await press(page, "Add exception");
  await input(page, "Exception 1 condition name 1").fill("ip");
  await input(page, "Exception 1 condition value 1").fill("203.0.113.1, 203.0.113.2");
  await press(page, "Add exception");
  await input(page, "Exception 2 condition name 1").fill("user");
  await input(page, "Exception 2 condition value 1").fill("probe");
  await input(page, "Rate").fill("3 per 15 days");
  await expect(input(page, "Period")).toBeHidden();
  await input(page, "Replaces").fill("bas");
  await expect(input(page, "Replaces")).toHaveAttribute("aria-invalid", "true");
  await input(page, "Replaces").fill("base");
  await page.reload();
  await expect(page.getByText("3 requests per 15 days in total.")).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "limit-exceptions");
  await save(page, "Create limit");

  expect(await node.get("/v1/limits/partner")).toMatchObject({
    match: { endpoint: ["/users/{id:[0-9]{1,9}}", "/search"], ip: "203.0.113.0/24" },
    except: [{ ip: ["203.0.113.1", "203.0.113.2"] }, { user: "probe" }],
    replaces: ["base"],
  });
  const statuses = [];
  for (let sent = 0; sent < 4; sent++) statuses.push(await acquire(node, "users/_id", { ip: "203.0.113.9" }));
  expect(statuses).toEqual([200, 200, 200, 429]);
  await expect(fact(page, "Except")).toHaveText(/ip=203.0.113.1, 203.0.113.2oruser=probe/);
  await screenshots(page, "limit-scope");

  await fact(page, "Replaces").getByRole("link", { name: "base" }).click();
  await expect(fact(page, "Replaced by").getByRole("link")).toHaveText(["partner"]);
  await page.goto(`${node.url}/console/limits?q=user%3Dprobe`);
  await expect(rows(page, "Limits")).toHaveText([/partner.*3 requests.*except ip=.*user=probe.*replaces base/]);
  await screenshots(page, "limits-scope");
});

test("no edit or command drops an exception or a replacement, but the form can", async ({ page, node }) => {
  const texts = HOSTILE.map((text) => text.slice(0, 40));
  for (const except of [{ user: texts }, [{ ip: "2001:db8::/32", endpoint: "/blog/[slug]" }, { ["__proto__"]: "x" }]]) {
    const path = "/v1/limits/vip?replace=true";
    const stored = await node.call("PUT", path, { except, replaces: "base", rate: "9/hour" });
    const read = () => node.get("/v1/limits/vip");
    const kept = { except: stored.except, replaces: ["base"] };

    await page.goto(`${node.url}/console/limit?name=vip&edit=1`);
    await press(page, "Edit as JSON");
    await press(page, "Apply");
    await expect(page.getByRole("dialog")).toHaveCount(0);
    await input(page, "Rate").fill("0");
    const ban = await page.locator(".command code").innerText();
    await press(page, "Save changes");
    await save(page, "Ban all traffic");
    expect(await read()).toMatchObject({ ...kept, rate: 0 });
    await node.call("PUT", path, { rate: "1/hour" });
    await node.shell(ban);
    expect(await read()).toMatchObject({ ...kept, rate: 0 });

    await page.goto(`${node.url}/console/limits`);
    await choose(rows(page, "Limits", "vip"), "Switch to shadow");
    await expect(page.getByRole("dialog")).toContainText("(base) are enforced again");
    const shadow = await submit(page, "Switch to shadow");
    expect(await read()).toMatchObject({ ...kept, shadow: true });
    await node.call("PUT", path, { rate: "1/hour" });
    await node.shell(shadow);
    expect(await read()).toMatchObject({ ...kept, shadow: true });

    await page.goto(`${node.url}/console/limit?copy=vip`);
    await save(page, "Create limit");
    expect(await node.get("/v1/limits/vip-copy")).toMatchObject(kept);
    await node.call("DELETE", "/v1/limits/vip-copy");
  }

  const stored = await node.call("PUT", "/v1/limits/vip", { except: { user: "a" }, replaces: "base", rate: "9/hour" });
  await page.goto(`${node.url}/console/limit?name=vip&edit=1`);
  await press(page, "Remove exception 1 condition 1");
  await input(page, "Replaces").fill("");
  await expect(page.getByText(/no matching request is exempt.*no longer replaces base/)).toBeVisible();
  const command = await page.locator(".command code").innerText();
  await save(page, "Save changes");
  const saved = await node.get("/v1/limits/vip");
  expect([saved.except, saved.replaces]).toEqual([undefined, undefined]);
  await node.call("PUT", "/v1/limits/vip", stored);
  await node.shell(command);
  expect(await node.get("/v1/limits/vip")).toEqual(saved);
});

test("the text editor accepts the short forms, and a secret in an exception stays out of the URL", async ({
  page,
  node,
}) => {
  await page.goto(`${node.url}/console/limit`);
  await press(page, "Edit as JSON");
  const limit = { name: "short", rate: "100/min", by: "user", replaces: "base", except: { api_key: "hunter2" } };
  await input(page, "Definition").fill(JSON.stringify(limit));
  await press(page, "Apply");
  await expect(page.getByText("100 requests per minute for each user.")).toBeVisible();
  await expect(input(page, "Exception 1 condition value 1")).toHaveValue("hunter2");
  expect(page.url()).not.toContain("hunter2");
  await save(page, "Create limit");
  expect(await node.get("/v1/limits/short")).toMatchObject({ by: ["user"], replaces: ["base"], except: limit.except });
});

test("the example request of a limit matches it, however its route is written", async ({ page, node }) => {
  const matches = [
    { endpoint: "/users/{id:[0-9]{4}}/{*path}", ip: "203.0.113.0/24" },
    { endpoint: "/users/<int:id>/", client: "2001:db8::/32" },
    { endpoint: "/users/:id/[slug]/[...rest]/*" },
    { endpoint: "^users/(?P<id>[0-9]+)/$" },
    { endpoint: "/" },
  ];
  for (const match of matches) {
    await node.call("PUT", "/v1/limits/routed", { match, rate: "9/s" });
    await page.goto(`${node.url}/console/limit?name=routed`);
    await page.getByRole("main").getByRole("link", { name: "Try it" }).click();
    await press(page, "Send request");
    await expect(rows(page, "Matching limits", "routed"), match.endpoint).toHaveCount(1);
  }
});

test("a draft is compared with recent requests, and so is a stored limit that misses them", async ({ page, node }) => {
  for (const user of ["ann", "ben", "cy"]) await acquire(node, "search", { user, method: "GET", ip: "192.0.2.7" });
  await page.goto(`${node.url}/console/limit`);
  await input(page, "Name").fill("search");
  await input(page, "Rate").fill("5");
  await input(page, "Condition name 1").fill("ip");
  await input(page, "Condition value 1").fill("!192.0.2.1");
  await expect(page.getByRole("group", { name: "Applies to requests with" })).toContainText("except");

  const reach = page.locator(".notice", { hasText: "This limit " });
  await input(page, "Condition name 1").fill("endpoint");
  await input(page, "Condition value 1").fill("/serach");
  await expect(reach).toContainText(/matches none of the 3 requests.*match.endpoint: .*"search"/);
  await screenshots(page, "limit-near-miss");

  await input(page, "Condition value 1").fill("/search");
  await input(page, "Count separately by").fill("usr");
  await expect(reach).toContainText(/matches (all )?3 .*by: .*usr/);
  await input(page, "Count separately by").fill("user");
  await expect(reach).toHaveClass(/good/);
  await save(page, "Create limit");
  await expect(reach).toContainText(/matches (all )?3 /);

  await node.call("PUT", "/v1/limits/search", { match: { endpoint: "search", method: "get" }, rate: "5/s" });
  await page.reload();
  await expect(reach).toContainText(/matches none.*match.method: .*GET/);
  await expectAccessible(page);
});

test("a rate may have grouped digits, and an error spells a field as the definition does", async ({ page, node }) => {
  await page.goto(`${node.url}/console/limit`);
  await input(page, "Name").fill("grouped");
  for (const rate of ["1,5", "0,500", "1,0000", "many"]) {
    await input(page, "Rate").fill(rate);
    await expect(input(page, "Rate")).toHaveAccessibleDescription(/Enter a whole number, such as 1000, or a rate/);
  }
  await input(page, "Rate").fill("2,500/hour");
  await expect(page.getByText("2,500 requests per hour in total")).toBeVisible();

  await input(page, "Rate").fill("1,000");
  await input(page, "Burst").fill("1,200");
  await input(page, "Condition name 1").fill("ip");
  await input(page, "Condition value 1").fill("!192.0.2.1");
  const error = page.getByRole("group", { name: "Applies to requests with" }).getByRole("alert");
  await expect(error).toHaveText(/^match\.ip: /, { useInnerText: true });
  await expect(error.locator("code").first()).toHaveText("match.ip");
  await input(page, "Condition value 1").fill("192.0.2.1");
  await save(page, "Create limit");
  expect(await node.get("/v1/limits/grouped")).toMatchObject({ requests_per_minute: 1000, burst_limit: 1200 });
});

test("a limit that is replaced for a key does not decide its outlook", async ({ page, node }) => {
  for (let sent = 0; sent < 2; sent++) await acquire(node, "search", { user: "vip" });
  await page.goto(`${node.url}/console/bucket?label=user%3Dvip`);
  await expect(page.getByText(/Passes again in/)).toBeVisible();
  await node.call("PUT", "/v1/limits/vip", { match: { user: "vip" }, replaces: "base", rate: "1000/hour" });
  await expect(page.getByText("Passes now")).toBeVisible();
});

test("the pages of spend and keys name the burst of a token bucket", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/drip", { unit: "cost_micros", rate: 5e6, per: "1d", burst_limit: 2e6 });
  await page.goto(`${node.url}/console/spend`);
  await expect(page.getByRole("row", { name: /drip/ })).toContainText(/\$5 a day ?in bursts of up to \$2/);

  await signIn(page, node, await node.secure());
  await node.cli("keys", "create", "--team", "bot", "--name", "bot", "--rpm", "300");
  await node.call("PUT", "/v1/limits/key.bot.rpm", { algorithm: "token_bucket" });
  await page.goto(`${node.url}/console/keys`);
  await expect(page.getByRole("row", { name: /bot/ })).toContainText("in bursts of up to 300");
});

test("the example request of a limit avoids its exceptions and replacements", async ({ page, node }) => {
  await node.call("PUT", "/v1/limits/scoped", { rate: "9/s" });
  await node.call("PUT", "/v1/limits/gold", { match: { plan: "gold" }, replaces: "scoped", rate: "9/s" });
  const open = async (/** @type {object} */ scope) => {
    await node.call("PUT", "/v1/limits/scoped?replace=true", { ...scope, rate: "9/s" });
    await page.goto(`${node.url}/console/limit?name=scoped`);
    await page.getByRole("main").getByRole("link", { name: "Try it" }).click();
  };
  for (const scope of [
    { by: "ip", except: { ip: "192.0.2.0/24" } },
    { match: { ip: "10.0.0.0/8" }, except: [{ ip: "10.0.0.0/16" }, { ip: "10.255.0.0/16" }] },
    { match: { ip: "2001:db8::/32", user: ["ann", "bob"] }, except: [{ ip: "2001:db8::/48" }, { user: "ann" }] },
    { by: ["user", "ip/64"], except: { user: "*" }, unit: "requests", prefix: "shop" },
    { match: { plan: ["gold", "free"] }, except: { endpoint: "ex*" } },
  ]) {
    await open(scope);
    await press(page, "Send request");
    await expect(rows(page, "Matching limits", "scoped"), JSON.stringify(scope)).toHaveCount(1);
  }

  await open({ match: { plan: "gold" } });
  await expect(page.locator(".notice")).toContainText(/No example was found.*replaced by gold/);
});
