import { choose, press, rows, submit } from "./harness/controls.js";
import { expect, expectAccessible, screenshots, test } from "./harness/index.js";

/** Makes one call in a lane, and returns the next size. @param {import("./harness/index.js").Node} node @param {string} endpoint */
async function call(node, endpoint) {
  const { batch_id } = await node.call("POST", "/v1/acquire_batch", { endpoint, count: 10 });
  return (await node.call("POST", "/v1/report", { batch_id, succeeded: 10, latency_ms: 40 })).batch_size;
}

test("lanes show their breakers, and sizing is frozen and resumed", async ({ page, node }) => {
  await page.goto(`${node.url}/console/batching`);
  await node.shell(await page.locator(".empty .command code").innerText());
  for (const endpoint of ["embeddings", "geocode", "W".repeat(128)]) await call(node, endpoint);
  await node.call("POST", "/v1/outcomes", { endpoint: "payments", failed: Array(5).fill(true) });
  await expect(rows(page, "Lanes", "app:payments")).toContainText("Open");
  await expect(rows(page, "Lanes", "app:embeddings")).toContainText("Sage controller");
  await expect(rows(page, "Recent changes", "app:payments")).toContainText("Closed → Open");
  await expectAccessible(page);
  await screenshots(page, "batching");

  await page.getByRole("button", { name: "Freeze sizes" }).click();
  const freeze = await submit(page, "Freeze");
  await expect(rows(page, "Lanes", "app:embeddings")).toContainText("Frozen");
  await page.getByRole("button", { name: "Resume sizing" }).click();
  const resume = await submit(page, "Resume");
  expect(await node.get("/v1/mode")).toMatchObject({ sizes_frozen: false });
  for (const command of [freeze, resume]) {
    await node.shell(command);
    expect(await node.get("/v1/mode")).toMatchObject({ sizes_frozen: command === freeze });
  }
});

test("a lane's bounds apply on every node and survive a restart", async ({ page, cluster }) => {
  const [node, endpoint] = [cluster[0], "../v1/embed"];
  const lane = rows(page, "Lanes", endpoint);
  await call(cluster[1], endpoint);
  await page.goto(`${node.url}/console/batching`);

  await choose(lane, "Set bounds");
  await page.getByLabel("Smallest size").fill("7");
  await page.getByLabel("Largest size").fill("3");
  await press(page, "Save bounds");
  await expect(page.getByLabel("Largest size")).toHaveAccessibleDescription(/must be 7 to/i);
  await screenshots(page, "batching-bounds");
  await page.getByLabel("Largest size").fill("7");
  const set = await submit(page, "Save bounds");
  await expect(lane).toContainText("At the upper bound");
  expect((await node.get("/v1/lanes")).lanes).toMatchObject([{ min_size: 7, max_size: 7 }]);

  await choose(lane, "Remove bounds");
  const remove = await submit(page, "Remove bounds");
  await expect(lane).toContainText("1 to 1,000");
  await page.close();

  await node.shell(set);
  await Promise.all(cluster.map((member) => member.kill()));
  await Promise.all(cluster.map((member) => member.start()));
  for (const member of cluster) await expect(async () => expect(await call(member, endpoint)).toBe(7)).toPass();
  await node.shell(remove);
  await expect.poll(() => node.get("/v1/sizing/bounds")).toEqual({ bounds: [] });
});

test("the lanes of healthy providers are listed on request", async ({ page, demo }) => {
  await page.goto(`${demo.url}/console/batching`);
  await expect(rows(page, "Lanes", "embeddings")).toBeVisible();
  await expect(rows(page, "Lanes", "LLM calls").filter({ hasText: "Closed" })).toHaveCount(0);
  await page.getByRole("button", { name: "With providers" }).click();
  await expect(rows(page, "Lanes", "LLM calls").first()).toBeVisible();
  await screenshots(page, "batching-providers");
});
