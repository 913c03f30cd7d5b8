// The busiest counters, and the lookup of one.

import { once } from "node:events";
import { connect } from "node:net";
import { choose, menuItem, press, rows, submit } from "./harness/controls.js";
import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @import { Node, Page } from "./harness/index.js" */

test.use({ config: { resp: "127.0.0.1:0" } });

/** Sends a pipeline to the node's Redis port, and returns the replies. @param {Node} node @param {(string | Buffer)[][]} commands */
async function redis(node, ...commands) {
  const address = () => /Redis protocol on 127\.0\.0\.1:(\d+)/.exec(node.program?.log ?? "");
  await expect.poll(address).not.toBeNull();
  const socket = connect(Number(address()?.[1]), "127.0.0.1");
  for (const words of [...commands, ["QUIT"]]) {
    socket.write(`*${words.length}\r\n`);
    for (const word of words) [`$${Buffer.byteLength(word)}\r\n`, word, "\r\n"].forEach((part) => socket.write(part));
  }
  let replies = "";
  await once(
    socket.on("data", (data) => (replies += data)),
    "close",
  );
  return replies.split("\r\n").slice(0, -2);
}

/** @param {Page} page @param {string} [text] */
const counters = (page, text) => rows(page, "Busiest counters", text);

test("a busy counter is listed apart from decisions, and can be deleted", async ({ page, node }) => {
  await page.goto(`${node.url}/console/counters`);
  await expect(page.getByText("No recent commands on counters")).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "counters-empty");

  await redis(node, ...Array(300).fill(["INCR", "rl:mallory"]), ["SELECT", "2"], ["SETEX", "rl:mallory", "9000", "7"]);
  await expect(counters(page)).toHaveText([/rl:mallory.*database 0.*300300Never/, /database 2.*17in 2h/]);

  await page.getByRole("navigation").getByRole("link", { name: "Overview" }).click();
  await expect(page.getByRole("link", { name: "rl:mallory" })).toHaveCount(2);
  await expect(page.locator(".stat", { hasText: "Allowed" })).toContainText("0 in the last minute");
  await expect(page.getByText("No recent traffic")).toBeHidden();
  await expectAccessible(page);
  await screenshots(page, "overview-counters");

  await page.getByRole("link", { name: "Values and expiries" }).click();
  await choose(counters(page, "database 0"), "Delete");
  await expectAccessible(page);
  await screenshots(page, "counters-delete");
  await submit(page, "Delete counter");
  await expect(counters(page, "database 0")).toContainText("Expired or deleted");
  expect(await redis(node, ["EXISTS", "rl:mallory"], ["SELECT", "2"], ["EXISTS", "rl:mallory"])).toEqual([
    ":0",
    "+OK",
    ":1",
  ]);
  await page.goto(`${node.url}/console/access?tab=audit`);
  await expect(page.getByRole("row", { name: /Counter deleted/ })).toContainText("rl:mallory");
});

test("any name stays text, and its counter can be deleted from the list", async ({ page, node }) => {
  const names = [...HOSTILE, Buffer.from([0xff, 0x1b, 0x0a]), "L".repeat(5000), "", "rl:sk-proj-0123456789abcdefghij"];
  const shown = [...HOSTILE, "\\xff\\x1b\\x0a", `${"L".repeat(256)}…`, "Empty name", "rl:(hidden "];
  await redis(node, ...names.map((name) => ["INCR", name]));
  await page.goto(`${node.url}/console/counters`);
  await expect(counters(page)).toHaveCount(names.length);
  await expectAccessible(page);
  await screenshots(page, "counters");

  for (const name of shown) {
    await choose(counters(page, name), "Delete");
    await submit(page, "Delete counter");
    await expect(counters(page, name)).toContainText("Expired or deleted");
  }
  expect(await redis(node, ["EXISTS", ...names])).toEqual([":0"]);
});

test("the fields of a hash are shown in order", async ({ page, node }) => {
  const fields = ["tokens", "<b>last</b>"].map((name, index) => ({ name, value: `${index}.50` }));
  const counter = { id: "1", name: "b", database: 0, prefix: "app", labels: {}, commands: 1, exists: true, fields };
  const json = { missing: [{ node: 2, reason: "down" }], window_ms: 300_000, steps: null, counters: [counter] };
  await page.route("**/v1/counters", (route) => route.fulfill({ json }));
  await page.goto(`${node.url}/console/counters`);
  await expect(counters(page)).toContainText("tokens = 0.50<b>last</b> = 1.50");
  await expect(page.getByText("Node 2 did not report its commands.")).toBeVisible();
});

test("a lookup finds a counter in its key space, and its command deletes it", async ({ page, node }) => {
  const token = await node.token({ scopes: ["acquire"], prefix: "shop", labels: { team: "red" } });
  await redis(node, ["AUTH", token], ["SELECT", "3"], ["SET", "-k 'x'", "1.50"]);
  await signIn(page, node, node.admin);
  await page.goto(`${node.url}/console/counters`);
  await page.getByLabel("Key", { exact: true }).fill("-k 'x'");
  await page.getByRole("button", { name: "Look up" }).click();
  await expect(page.getByText(/no counter .* in database 0 of the prefix app/)).toBeVisible();

  await page.getByLabel("Prefix").fill("shop");
  await page.getByLabel("Database").fill("3");
  await page.getByLabel("Label name 1").fill("team");
  await page.getByLabel("Label value 1").fill("red");
  await page.getByRole("button", { name: "Look up" }).click();
  await expect(page.locator("main .facts")).toContainText(/team=red.*1\.50.*Never/);
  await expectAccessible(page);
  await screenshots(page, "counters-lookup");

  await page.getByRole("button", { name: "Delete", exact: true }).click();
  const command = await page.locator("dialog .command code").innerText();
  await press(page, "Cancel");
  expect(await node.shell(command)).toBe("deleted counter -k 'x'");

  const operations = [{ action: "add", amount: 4, endpoint: "login", labels: { team: "" } }];
  await node.call("POST", "/v1/counters", { prefix: "shop", operations });
  await page.getByLabel("Counted through").selectOption("http");
  await page.getByLabel("Endpoint").fill("login");
  await page.getByLabel("Label value 1").fill("");
  await page.getByRole("button", { name: "Look up" }).click();
  await expect(page.locator("main .facts")).toContainText(/login team=.*HTTP API.*4/);
  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await submit(page, "Delete counter");
  await expect(page.locator("main .facts")).toHaveCount(0);
  await expect(counters(page, "login")).toContainText("Expired or deleted");
});

test("a restricted token sees only its own counters, and cannot delete them", async ({ page, node }) => {
  const tenant = (/** @type {string} */ team) =>
    node.token({ name: team, scopes: ["acquire", "read"], prefix: "shop", labels: { team } });
  const [red, blue] = [await tenant("red"), await tenant("blue")];
  await redis(node, ["AUTH", blue], ["INCR", "of-blue"], ["AUTH", red], ["INCR", "of-red"]);
  await signIn(page, node, red);
  await page.goto(`${node.url}/console/counters`);
  await expect(counters(page)).toHaveText([/of-red/]);
  await expect(page.getByText("Failed steps")).toBeHidden();
  await expectAccessible(page);
  await expect(await menuItem(counters(page), "Delete")).toBeDisabled();
});
