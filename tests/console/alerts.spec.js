import { once } from "node:events";
import { createServer } from "node:http";
import { choose, press, rows, submit } from "./harness/controls.js";
import { HOSTILE, expect, expectAccessible, screenshots, test } from "./harness/index.js";

let status = 200;
const receiver = createServer((request, response) =>
  request.resume().on("end", () => response.writeHead(status).end(HOSTILE[0])),
);
test.beforeAll(() => once(receiver.listen(0, "127.0.0.1"), "listening"));
test.afterAll(() => receiver.close().closeAllConnections());

function config() {
  const url = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (receiver.address()).port}`;
  return {
    alerts: {
      breaches_threshold: 1,
      receivers: { webhook: { url }, slack: { url } },
      routes: [{ match: { limit: ["search", "pay*"] }, to: ["webhook"] }],
      rules: { mode_emergency: { keep_firing_for: "0s" } },
    },
  };
}

test("a firing alert is silenced, and moves to the history when it resolves", async ({ page, servers }) => {
  const node = await servers.node(config());
  await page.goto(`${node.url}/console/alerts`);
  await expect(page.getByText("No alerts are firing")).toBeVisible();

  await node.call("PUT", "/v1/limits/search", { by: ["user"], rate: 1, per: "1h" });
  await node.call("PUT", "/v1/mode", { mode: "emergency" });
  for (const user of HOSTILE.flatMap((user) => Array(5).fill(user))) {
    await node.request("POST", "/v1/acquire", { endpoint: "search", labels: { user } });
  }
  await expect(rows(page, "Firing alerts", HOSTILE[0])).toBeVisible();
  await screenshots(page, "alerts");
  await expectAccessible(page);

  const alert = rows(page, "Firing alerts", "mode_emergency");
  await choose(alert, "Silence");
  await page.getByLabel("Duration").fill("99999");
  await press(page, "Silence");
  await expect(page.getByLabel("Duration")).toHaveAccessibleDescription(/366 days/);
  await page.getByLabel("Duration").fill("3");
  await page.getByLabel("Reason").fill(HOSTILE.join(" "));
  await screenshots(page, "alerts-silence");
  await node.shell(await submit(page, "Silence"));
  await expect(alert).toContainText("Silenced");
  const { silences } = await node.get("/v1/silences");
  for (const made of [silences[0], silences[1]]) {
    expect(made).toMatchObject({
      matchers: { rule: "mode_emergency" },
      comment: HOSTILE.join(" "),
      until_ms: made.from_ms + 3 * 3_600_000,
    });
  }

  await page.getByRole("tab", { name: "Silences" }).click();
  await expect(rows(page, "Silences", HOSTILE[0])).toHaveCount(2);
  await screenshots(page, "alerts-silences");
  await choose(rows(page, "Silences").first(), "End silence");
  await submit(page, "End silence");
  await expect(rows(page, "Silences")).toHaveCount(1);
  await choose(rows(page, "Silences"), "End silence");
  await node.shell(await page.locator("dialog .command code").innerText());
  expect(await node.get("/v1/silences")).toEqual({ silences: [] });

  await node.call("PUT", "/v1/mode", { mode: "normal" });
  await page.goto(`${node.url}/console/alerts?tab=history`);
  await expect(rows(page, "Resolved alerts", "mode_emergency")).toBeVisible();
});

test("routes are explained, and a receiver is tested", async ({ page, servers }) => {
  const node = await servers.node(config());
  const dialog = page.getByRole("dialog");
  await page.goto(`${node.url}/console/alerts?tab=rules`);
  await expect(rows(page, "Rules", "breaches")).toContainText("above 1/min");
  await screenshots(page, "alerts-rules");
  await choose(rows(page, "Rules", "breaches"), "Explain routing");
  await expect(dialog).toContainText(/None matches.*slack, webhook/);
  await page.getByLabel("Label name 1").fill("limit");
  await page.getByLabel("Label value 1").fill("payments");
  await press(page, "Explain");
  await expect(dialog).toContainText("Route 1 is the first match");
  expect(await node.shell(await dialog.locator(".command code").innerText())).not.toContain("slack");
  await screenshots(page, "alerts-explain");
  await expectAccessible(page);
  await press(page, "Close");

  await page.getByRole("tab", { name: "Routing" }).click();
  await expect(rows(page, "Routes")).toContainText("limit=search | pay*");
  await rows(page, "Receivers", "webhook").getByRole("button").click();
  const command = await submit(page, "Send test");
  await expect(dialog).toContainText("Delivered");
  await press(page, "Done");
  // A receiver accepts one test a second.
  await expect(() => node.shell(command)).toPass();

  status = 500;
  await rows(page, "Receivers", "slack").getByRole("button").click();
  await press(page, "Send test");
  await expect(dialog.getByRole("alert")).toContainText("500");
  await press(page, "Cancel");
  await node.call("PUT", "/v1/mode", { mode: "reduced" });
  await expect(rows(page, "Undelivered notifications", "mode_change").first()).toContainText("Pending");
  await screenshots(page, "alerts-routing");
  await expectAccessible(page);
});

test("a pending quota warning is listed by its kind", async ({ page, servers }) => {
  status = 500;
  const node = await servers.node({ ...config(), limits: [{ name: "search", rate: "1/day", warn_at: 100 }] });
  await node.call("POST", "/v1/acquire", { endpoint: "search" });
  await page.goto(`${node.url}/console/alerts?tab=routing`);
  await expect(rows(page, "Undelivered notifications", "Quota warning")).toContainText("Pending");
});
