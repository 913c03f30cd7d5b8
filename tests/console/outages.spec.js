import { loaded, menuItem, rows } from "./harness/controls.js";
import { expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";

/** @param {import("./harness/index.js").Page} page */
const isLive = (page) => expect(page.locator("body")).toHaveAttribute("data-link", "live");

test("a lost node and a lost quorum show as such until they recover", async ({ page, cluster }) => {
  const banner = page.locator("#banner");
  await page.goto(`${cluster[0].url}/console/cluster`);
  await expect(rows(page, "Nodes", "Serving")).toHaveCount(3);

  await cluster[2].kill();
  await expect(banner).toContainText(/node 3/i);
  await expect(rows(page, "Nodes", "Node 3")).toContainText("Down");
  await expect(rows(page, "Nodes", "Node 3")).not.toContainText("/s");
  await expect(rows(page, "Shards", "Replica down")).toHaveCount(4);

  await cluster[1].kill();
  await expect(banner).toContainText(/quorum/i);
  await page.reload();
  await expect(rows(page, "Shards").getByText(/No (quorum|leader)/)).toHaveCount(4);
  await screenshots(page, "cluster-no-quorum");
  await expectAccessible(page);
  await expect(await menuItem(rows(page, "Nodes", "Node 2"), "Remove")).toBeDisabled();

  await page.goto(`${cluster[0].url}/console/alerts`);
  await expect(banner).toContainText(/quorum/i);
  await expect(page.getByText("Could not load").first()).toBeVisible();
  await expect(page.getByText("No alerts are firing")).toBeHidden();

  await Promise.all([cluster[1].start(), cluster[2].start()]);
  await expect(banner).not.toContainText(/quorum|node \d/i);
  await loaded(page);
});

for (const signal of /** @type {const} */ (["SIGKILL", "SIGSTOP"])) {
  test(`a signed-in page continues on another node after ${signal}`, async ({ page, cluster: [own, ...others] }) => {
    const path = "/console/cluster?sort=-node";
    await signIn(page, own, await own.secure());
    await page.goto(own.url + path);
    await expect(rows(page, "Nodes", "Serving")).toHaveCount(3);
    await isLive(page);

    own.program?.signal(signal);
    await page.waitForURL((url) => others.some((node) => url.href === node.url + path), { timeout: 60_000 });
    await expect(rows(page, "Nodes").last()).toContainText(/Node 1.*Down/);
  });
}

test("the figures of a stopped standalone node are marked until it returns", async ({ page, node }) => {
  await page.goto(`${node.url}/console/cluster`);
  await loaded(page);
  await node.kill();
  await expect(page.locator("body")).toHaveAttribute("data-link", "lost");
  await expect(page.locator(".stale").first()).toBeVisible();
  await expect(page.getByText("All reachable")).toBeHidden();
  await screenshots(page, "cluster-unreachable");

  await node.start();
  await isLive(page);
  await loaded(page);
});

test("a page that is first opened during an outage loads when the node returns", async ({ page, node }) => {
  await page.goto(`${node.url}/console/cluster`);
  await loaded(page);
  await node.kill();
  // With CONSOLE_ASSETS, the files would still load.
  await page.route("**/pages/keys/index.js", (route) => route.abort(), { times: 1 });
  await page.getByRole("link", { name: "Keys" }).click();
  await expect(page).toHaveTitle(/Page unavailable/);
  await node.start();
  await expect(page.getByText("No keys yet")).toBeVisible();
});

test("ten tabs stay live, also after the first one closes", async ({ context, node }) => {
  const tabs = [];
  while (tabs.length < 10) {
    const tab = await context.newPage();
    await tab.goto(`${node.url}/console/`);
    await isLive(tab);
    tabs.push(tab);
  }

  await tabs.shift()?.close();
  await node.call("PUT", "/v1/mode", { mode: "emergency" });
  for (const tab of tabs) await expect(tab.getByRole("main")).toContainText(/emergency/i);
});
