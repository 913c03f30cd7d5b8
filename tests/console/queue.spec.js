import { expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";
import { WAYS, addProvider, addQueue, complete, expectState, fill, press, submit } from "./harness/jobs.js";
/** @import { Page } from "./harness/index.js" */

/** @type {(page: Page, name: string) => Promise<void>} */
async function pick(page, name) {
  await press(page, "More actions");
  await page.getByRole("menuitem", { name }).click();
}

test.beforeEach(({ node, provider }) => addProvider(node, provider));

for (const way of WAYS) {
  test(`a queue is created, controlled and deleted by ${way}`, async ({ page, node }) => {
    const path = "/v1/queues/-night";
    /** @param {Record<string, unknown>} expected */
    const apply = (expected) => complete(page, node, way).then(() => expectState(node, path, expected));
    await page.goto(`${node.url}/console/batches`);
    await press(page, "Create queue");
    await fill(page, "Name", "-night");
    await fill(page, "Model", "example");
    await apply({ model: "example" });

    await page.getByRole("link", { name: "-night" }).click();
    await pick(page, "Scale workers");
    await fill(page, "Workers", "0");
    await apply({ workers: { per_node: 0 } });
    await pick(page, "Drain queue");
    await apply({ state: "draining" });
    await press(page, "Resume queue");
    await apply({ state: "running" });
    await press(page, "Pause queue");
    await apply({ state: "paused" });

    await node.call("POST", `${path}/batches`, { messages: ["Hello"] });
    await pick(page, "Clear queue");
    await fill(page, "Type -night to confirm", "-night");
    await apply({ waiting: 0 });
    await page.reload();
    await pick(page, "Delete queue");
    await fill(page, "Type -night to confirm", "-night");
    await complete(page, node, way);
    await expectState(node, "/v1/queues", { queues: [] });
  });

  test(`an edit by ${way} keeps the settings that it does not change`, async ({ page, node }) => {
    const { system_prompt, ...before } = await addQueue(node, {
      system_prompt: "Be brief.",
      weights: { app: 5 },
      parameters: { max_tokens: 9, top_p: 0.5 },
    });
    await page.goto(`${node.url}/console/queue?name=mail&tab=settings`);
    await expect(page.getByRole("tabpanel")).toContainText(system_prompt);
    await press(page, "Edit settings");
    await fill(page, "System prompt", "");
    await fill(page, "Maximum output", "");
    await fill(page, "Temperature", "0");
    await complete(page, node, way);

    await press(page, "Edit settings");
    await page.getByText("Retries, retention and routing").click();
    await fill(page, "Keep results for", "24");
    await node.call("PATCH", "/v1/queues/mail", { attempts: 7 });
    if (way === "button") await expectAccessible(page).then(() => screenshots(page, "queue-edit"));
    await complete(page, node, way);
    expect(await node.get("/v1/queues/mail")).toEqual({
      ...before,
      attempts: 7,
      keep_results_hours: 24,
      parameters: { top_p: 0.5, temperature: 0 },
    });
  });

  test(`dead letters are redriven and a worker is stopped by ${way}`, async ({ page, node }) => {
    /** @param {Record<string, unknown>} expected */
    const apply = (expected) => complete(page, node, way).then(() => expectState(node, "/v1/queues/mail", expected));
    await addQueue(node);
    await submit(node, "Letters", ["/fail 1 400\nOne", "/fail 1 400\nTwo", "/fail 1 500\nThree"]);
    await expectState(node, "/v1/queues/mail", { dead: 3 });
    await page.goto(`${node.url}/console/queue?name=mail&tab=dead`);
    await expect(page.getByRole("list", { name: "Errors by class" })).toContainText("2Invalid request");
    if (way === "button") await expectAccessible(page).then(() => screenshots(page, "queue-dead"));

    await press(page, "#1");
    await press(page, "Redrive message");
    await apply({ dead: 2 });
    await page
      .getByRole("listitem")
      .filter({ hasText: "Provider error" })
      .getByRole("button", { name: "Redrive" })
      .click();
    await apply({ dead: 1 });
    await press(page, "Redrive all");
    await apply({ dead: 0 });
    await expect(page.getByText("No dead letters")).toBeVisible();

    await page.getByRole("tab", { name: "Workers" }).click();
    await expect(page.getByRole("list", { name: "Worker log" })).toContainText("msg_");
    if (way === "button") await expectAccessible(page).then(() => screenshots(page, "queue-workers"));
    await page.getByRole("button", { name: /^Actions for worker/ }).click();
    await page.getByRole("menuitem", { name: "Stop worker" }).click();
    await apply({ workers: { total: 0 } });
    await expect(page.getByText("This queue has no workers")).toBeVisible();
  });
}

test("a token without the jobs scope gets one explanation", async ({ page, node }) => {
  await signIn(page, node, await node.token({ scopes: ["read"] }));
  for (const place of ["batches", "queue?name=mail"]) {
    await page.goto(`${node.url}/console/${place}`);
    await expect(page.getByRole("link", { name: "Use another token" })).toHaveCount(1);
  }
});
