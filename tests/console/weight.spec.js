import { loaded } from "./harness/controls.js";
import { expect, test } from "./harness/index.js";

const MAX_BYTES = 100_000;
const PAGES = [
  "",
  "limits",
  "limit?name=search",
  "bucket",
  "bucket?label=user%3D42",
  "counters",
  "try",
  "try?example=search",
  "spend",
  "keys",
  "providers",
  "batches",
  "queue?name=reviews",
  "cluster",
  "alerts",
  "batching",
  "access",
];

test.skip(Boolean(process.env.CONSOLE_ASSETS), "only the binary compresses the assets");

test("each page loads at most 100 KB of code into an empty cache", async ({ page, context, demo }) => {
  await expect.poll(async () => (await demo.get("/v1/batches")).batches).not.toHaveLength(0);
  const { batches } = await demo.get("/v1/batches");
  const devtools = await context.newCDPSession(page);
  const measured = [];
  for (const path of [...PAGES, `batch?id=${batches[0].id}`]) {
    await devtools.send("Network.clearBrowserCache");
    await page.goto(`${demo.url}/console/${path}`);
    await loaded(page);
    // The plot library loads on demand.
    if (await page.locator(".plot:visible").count()) await page.waitForFunction(() => "uPlot" in window);

    const weight = await page.evaluate(() => {
      const entries = /** @type {PerformanceResourceTiming[]} */ (performance.getEntries());
      const files = entries.filter(({ name }) => name.includes("/console/"));
      return {
        files: files.length,
        bytes: files.reduce((sum, file) => sum + file.encodedBodySize, 0),
        firstPaintMs: Math.round(performance.getEntriesByName("first-contentful-paint")[0]?.startTime),
      };
    });
    measured.push({ page: path.split("?")[0] || "overview", ...weight });
    expect.soft(weight.bytes, path).toBeLessThanOrEqual(MAX_BYTES);
  }
  // Paint times depend on the machine, so they are only reported.
  console.table(measured);
});
