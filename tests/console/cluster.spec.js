import { choose, menuItem, press, rows, submit } from "./harness/controls.js";
import { expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";
import { freePorts } from "./harness/servers.js";

test("a node is drained, resumed and removed", async ({ page, cluster: [node] }) => {
  const third = rows(page, "Nodes", "Node 3");
  const member = async () => (await node.get("/v1/cluster")).nodes[2];
  await page.goto(`${node.url}/console/cluster`);
  await expect(rows(page, "Shards", "Healthy")).toHaveCount(4);
  await expect(page.getByRole("main")).toContainText(/Fault tolerance\s*1 node/);

  await choose(third, "Drain");
  const drain = await submit(page, "Drain");
  await expect(third).toContainText("Drained");
  expect(await member()).toMatchObject({ duty: "draining" });
  await screenshots(page, "cluster");
  await expectAccessible(page);

  await choose(third, "Resume");
  const resume = await submit(page, "Resume");
  await expect(third).toContainText("Serving");
  await node.shell(drain);
  await expect(third).toContainText("Drain");
  await node.shell(resume);
  await expect.poll(member).toMatchObject({ duty: "serving" });

  await choose(third, "Remove");
  await press(page, "Remove");
  await expect(page.getByRole("dialog")).toContainText(/leaves 2 running nodes.*does not match/);
  await screenshots(page, "cluster-remove");
  await page.getByLabel("Type node 3").fill("node 3");
  const remove = await submit(page, "Remove");
  await expect(third).toHaveCount(0, { timeout: 90_000 });
  expect(await member()).toBeUndefined();
  await expect(page.getByText("nodes 1 and 2 must stay up")).toBeVisible();
  await expect(node.shell(remove)).rejects.toThrow(/no such node|not found/);
});

test("a drain warns and is confirmed while another node is down", async ({ page, cluster }) => {
  await page.goto(`${cluster[0].url}/console/cluster`);
  await cluster[2].kill();
  await expect(rows(page, "Nodes", "Node 3")).toContainText("Down");
  await expect(rows(page, "Shards", "Replica down")).toHaveCount(4);

  await choose(rows(page, "Nodes", "Node 2"), "Drain");
  await expect(page.getByRole("dialog")).toContainText(/may cost a quorum.*node 3/);
  expect(await submit(page, "Drain")).toContain("--force");
  await expect(rows(page, "Nodes", "Node 2")).toContainText("Drained");
});

test("a standalone node shows a join token once, and cannot be removed", async ({ page, servers }) => {
  const [port] = await freePorts(1);
  const node = await servers.node({ cluster: { peer: `127.0.0.1:${port}`, region: "eu", zone: "a" } });
  await page.goto(`${node.url}/console/cluster`);
  await expect(rows(page, "Nodes")).toContainText("eu / a");
  await expect(await menuItem(rows(page, "Nodes"), "Remove")).toBeDisabled();
  await page.keyboard.press("Escape");

  await page.getByRole("button", { name: "Add node" }).click();
  const command = await submit(page, "Create join token");
  const token = await page.locator(".secret code").innerText();
  expect(await node.shell(command)).toHaveLength(token.length);
  await screenshots(page, "cluster-join");
  await press(page, "Done");
  await expect(page.getByText(token)).toHaveCount(0);
});

test("a reader cannot use the operator's actions, and a bound token sees no data", async ({ page, node }) => {
  const pages = Object.entries({ cluster: "Add node", alerts: "New silence", batching: "Freeze sizes" });
  await signIn(page, node, await node.token({ scopes: ["read"] }));
  for (const [path, name] of pages) {
    await page.goto(`${node.url}/console/${path}`);
    await expect(page.getByRole("button", { name })).toBeDisabled();
  }

  const bound = await node.token({ name: "shop", scopes: ["read"], prefix: "shop" });
  await signIn(page, node, bound);
  for (const [path] of pages) {
    await page.goto(`${node.url}/console/${path}`);
    await expect(page.getByText("does not have access").filter({ visible: true })).toHaveCount(1);
    await expect(page.getByRole("table")).toHaveCount(0);
  }
  for (const path of ["/v1/alerts/rules", "/v1/sizing/bounds"]) {
    expect(await node.request("GET", path, undefined, bound)).toMatchObject({ status: 403 });
  }
});
