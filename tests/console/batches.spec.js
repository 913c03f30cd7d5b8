import { readFile, writeFile } from "node:fs/promises";
import { HOSTILE, expect, expectAccessible, screenshots, signIn, test } from "./harness/index.js";
import {
  WAYS,
  addProvider,
  addQueue,
  complete,
  expectState,
  fill,
  press,
  shownCommand,
  submit,
} from "./harness/jobs.js";
/** @import { Node, Page } from "./harness/index.js" */

const REVIEWS =
  "Order;Product;Review\n001;Kettle;Arrived early, works well\n002;Teapot;The lid was cracked\n003;Mug;\n";

/** @type {(page: Page, node: Node, name: string, text: string | Buffer) => Promise<void>} */
async function choose(page, node, name, text) {
  await writeFile(`${node.folder}/${name}`, text);
  await page.getByLabel("File", { exact: true }).setInputFiles(`${node.folder}/${name}`);
}

test.beforeEach(({ node, provider }) => addProvider(node, provider));

test("a newcomer turns a spreadsheet into results, and the commands do the same", async ({ page, node }) => {
  const dialog = page.getByRole("dialog");
  await page.goto(`${node.url}/console/batches`);
  await expect(page.getByText("No batches yet")).toBeVisible();
  await screenshots(page, "batches-empty");
  await press(page, "Upload a file");
  await fill(page, "Model", "example");
  await press(page, "Create and continue");

  await choose(page, node, "-Ann's reviews.csv", REVIEWS);
  await expect(dialog.getByRole("region", { name: "First rows" })).toContainText("The lid was cracked");
  await expect(dialog).toContainText("Write a prompt template");
  await fill(page, "Prompt template", "- Summarise in $5 words:\n");
  await press(page, "Review");
  await expect(dialog).toContainText("select “Skip invalid rows”");
  await dialog.getByLabel("Skip invalid rows").check();
  await expect(dialog).toContainText("2 messages");
  await expectAccessible(page);
  await screenshots(page, "batches-upload");

  await dialog.getByText("File options").click();
  await fill(page, "ID column", "typo");
  await press(page, "Submit batch");
  await expect(dialog.getByLabel("ID column")).toHaveAccessibleDescription(/no column/);
  await fill(page, "ID column", "order");
  await dialog.getByText("Model settings and limits").click();
  await fill(page, "Maximum output", "50");
  await fill(page, "Maximum cost", "0.29");
  await expect(dialog).toContainText("up to 100 out");
  await node.shell(await shownCommand(page));
  await complete(page, node);

  const { batches } = await node.get("/v1/batches");
  expect(batches).toHaveLength(2);
  for (const { id } of batches) {
    await expectState(node, `/v1/batches/${id}`, {
      succeeded: 2,
      max_cost_micros: 290_000,
      metadata: { name: "-Ann's reviews.csv" },
    });
    await expectState(node, `/v1/batches/${id}/messages`, {
      messages: [{}, { custom_id: "002", prompt: "- Summarise in $5 words:\nThe lid was cracked" }],
    });
  }

  for (const format of ["csv", "xlsx"]) {
    await press(page, "Download results");
    await dialog.getByLabel("Format").selectOption(format);
    await node.shell(await shownCommand(page));
    const [download] = await Promise.all([page.waitForEvent("download"), complete(page, node)]);
    await download.saveAs(`${node.folder}/saved.${format}`);
  }
  const saved = await readFile(`${node.folder}/saved.csv`, "utf8");
  expect(saved).toContain("002,Teapot");
  expect(saved).toBe(await readFile(`${node.folder}/Ann-s-reviews-results.csv`, "utf8"));

  await page.goto(`${node.url}/console/batches`);
  await press(page, "New batch");
  await page.getByLabel("File", { exact: true }).setInputFiles(`${node.folder}/saved.xlsx`);
  await expect(dialog.getByRole("region", { name: "First rows" })).toContainText("Teapot");
});

test("a missing model and an invalid row are each explained once", async ({ page, node }) => {
  const dialog = page.getByRole("dialog");
  await addQueue(node, { model: undefined });
  await page.goto(`${node.url}/console/batches`);
  await press(page, "New batch");
  await choose(page, node, "reviews.csv", REVIEWS.replace("003", "\n003"));
  await fill(page, "Prompt template", "Summarise {Review}");
  await expect(dialog.getByLabel("Model", { exact: true })).toHaveAccessibleDescription(/Choose a model/);
  await press(page, "Submit batch");
  await expect(dialog.getByLabel("Model", { exact: true })).toBeFocused();
  await expect(dialog).not.toContainText(/is missing|select “Skip/);

  await fill(page, "Model", "example");
  await expect(dialog.getByRole("listitem")).toHaveText([/^Line 5: /]);
  await expect(dialog.locator("td:first-child")).toHaveText(["2", "3", "5"]);
  await expect(dialog.getByText("Nothing was submitted")).toHaveCount(0);
  await press(page, "Submit batch");
  await expect(dialog.getByText("Nothing was submitted")).toHaveCount(1);
  await screenshots(page, "batches-invalid");
});

test("a file that is not UTF-8 asks for its encoding, and the command does the same", async ({ page, node }) => {
  const dialog = page.getByRole("dialog");
  await addQueue(node);
  await page.goto(`${node.url}/console/batches`);
  await press(page, "New batch");
  await choose(page, node, "czech.csv", Buffer.from("id;prompt\n1;Dobr\xfd ve\xe8er\n", "latin1"));
  await expect(dialog).toContainText("line 2 is not valid UTF-8");
  await expect(dialog.getByLabel("Encoding")).toBeVisible();

  await fill(page, "Encoding", "klingon");
  await expect(dialog).toContainText("unknown encoding");
  await fill(page, "Encoding", "windows-1250");
  await expect(dialog.getByRole("region", { name: "First rows" })).toContainText("Dobrý večer");
  await node.shell(await shownCommand(page));
  await complete(page, node);

  const { batches } = await node.get("/v1/batches");
  expect(batches).toHaveLength(2);
  for (const { id } of batches) {
    await expectState(node, `/v1/batches/${id}/messages`, { messages: [{ prompt: "Dobrý večer" }] });
  }
});

test("a workbook with a hidden row asks what to do with it, and the command does the same", async ({ page, node }) => {
  const dialog = page.getByRole("dialog");
  await addQueue(node);
  await page.goto(`${node.url}/console/batches`);
  await press(page, "New batch");
  // The prompts are "first", "second" and "third", and the row of "second" is hidden.
  await choose(page, node, "prompts.xlsx", await readFile(new URL("harness/hidden-row.xlsx", import.meta.url)));
  await expect(dialog.getByLabel("Hidden rows")).toBeVisible();
  await expect(dialog).toContainText("row 3");

  await dialog.getByLabel("Hidden rows").selectOption("include");
  await expect(dialog).toContainText("3 messages");
  await dialog.getByLabel("Hidden rows").selectOption("skip");
  await expect(dialog).toContainText("2 messages");
  await node.shell(await shownCommand(page));
  await complete(page, node);

  const { batches } = await node.get("/v1/batches");
  expect(batches).toHaveLength(2);
  for (const { id } of batches) {
    await expectState(node, `/v1/batches/${id}/messages`, { messages: [{ prompt: "first" }, { prompt: "third" }] });
  }
});

test("submitting again after a lost response creates no second batch", async ({ page, node }) => {
  await addQueue(node);
  await page.goto(`${node.url}/console/batches`);
  await page.evaluate(() => {
    const real = window.fetch;
    window.fetch = async (url, options) => {
      const response = await real(url, options);
      if (response.status !== 201) return response;
      window.fetch = real;
      throw new TypeError("connection lost");
    };
  });
  await press(page, "New batch");
  await choose(page, node, "questions.txt", "Why is the sky blue?\nWhy is grass green?\n");
  await press(page, "Submit batch");
  await expect(page.locator("dialog .notice.bad")).toBeVisible();
  await complete(page, node);
  await expectState(node, "/v1/batches", { batches: [{ request_count: 2 }] });
});

test("closing the dialog aborts an upload", async ({ page, node }) => {
  await addQueue(node);
  await page.route("**/v1/queues/mail/batches", () => {});
  await page.goto(`${node.url}/console/batches`);
  await press(page, "New batch");
  await choose(page, node, "slow.csv", "prompt\nWhy?\n");
  await Promise.all([page.waitForRequest("**/mail/batches"), press(page, "Submit batch")]);
  await press(page, "Cancel");
  await expect(page.locator(".toast")).toContainText("Upload stopped");
});

for (const way of WAYS) {
  test(`a batch is cancelled, resumed, retried and deleted by ${way}`, async ({ page, node }) => {
    await addQueue(node, { parameters: { max_tokens: 50 } });
    await node.call("POST", "/v1/queues/mail/pause");
    const id = await submit(node, "Letters", ["Hello", "/fail 1 400\nAgain", "Unwanted"]);
    const path = `/v1/batches/${id}`;
    await page.goto(`${node.url}/console/batch?id=${id}`);

    await press(page, "#3");
    await press(page, "Cancel message");
    await complete(page, node, way);
    await press(page, "Cancel batch");
    await complete(page, node, way);
    await expectState(node, path, { status: "cancelled" });

    await node.call("POST", "/v1/queues/mail/resume");
    await press(page, "Resume batch");
    await fill(page, "Maximum cost", "2.5");
    await fill(page, "Expire after", "24");
    await complete(page, node, way);
    await expectState(node, path, { succeeded: 1, failed: 1, cancelled: 1, max_cost_micros: 2_500_000 });

    await press(page, "Retry failed");
    await complete(page, node, way);
    await expectState(node, path, { status: "completed", succeeded: 2 });
    await press(page, "Delete batch");
    await complete(page, node, way);
    await expect(page.getByText(way === "button" ? "No batches yet" : "Not found")).toBeVisible();
  });
}

test("a running batch shows its pace and errors, and a search covers every page", async ({ page, node }) => {
  await addQueue(node);
  const messages = Array.from({ length: 2000 }, (_, row) => ({
    custom_id: `ticket-${row}`,
    key: "serial",
    prompt: `Summarise the complaint about order ${row}.\n${["/status 400", "/status 500"][row] ?? "/delay 300"}`,
  }));
  await submit(node, "Welcome emails", ["Write a welcome email."]);
  await submit(node, "Support tickets", messages);
  await page.goto(`${node.url}/console/batches`);
  await expect(page.getByRole("row", { name: /Support tickets/ })).toContainText("left");
  await expectAccessible(page);
  await screenshots(page, "batches");
  await press(page, "With errors");
  await expect(page.getByText("Welcome emails")).toBeHidden();

  await page.getByRole("link", { name: "Support tickets" }).click();
  await expect(page.getByText("At the current rate")).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "batch");
  const ids = page.getByRole("table", { name: "Messages" }).getByRole("button", { name: /^ticket/ });
  await press(page, "Next");
  await page.reload();
  await expect(ids.first()).toHaveText("ticket-25");
  await page.getByRole("listitem").filter({ hasText: "Provider error" }).getByRole("button").click();
  await expect(ids).toHaveText(["ticket-1"]);
  await press(page, "Only: Provider error");
  await page.getByLabel("Search messages").fill("ORDER 1999");
  await expect(ids).toHaveText(["ticket-1999"]);
  await expect(page.getByLabel("Search messages")).toBeFocused();

  await node.kill();
  await expect(page.locator(".stale").filter({ hasText: "Time left" })).toBeVisible();
});

test("names, prompts and results stay text", async ({ page, node }) => {
  await addQueue(node);
  const text = HOSTILE.join(" ");
  const id = await submit(
    node,
    "",
    [text, ...HOSTILE.map((prompt) => ({ prompt, custom_id: [...prompt].slice(0, 60).join("") }))],
    { metadata: { name: text, [text]: { el: text } } },
  );
  await expectState(node, `/v1/batches/${id}`, { status: "completed" });
  await page.goto(`${node.url}/console/batches`);
  await expect(page.getByRole("table", { name: "Batches" })).toContainText(text);
  await page.goto(`${node.url}/console/batch?id=${id}`);
  await press(page, "#1");
  await expect(page.getByRole("dialog")).toContainText(text);
  await expectAccessible(page);
  await screenshots(page, "batch-message");
  await page.keyboard.press("Escape");
  await screenshots(page, "batch-hostile");
});

test("a bound token submits and sees only its own batches", async ({ page, node }) => {
  await addQueue(node);
  const foreign = await submit(node, "Payroll", ["Hello"]);
  await signIn(page, node, await node.token({ scopes: ["jobs"], prefix: "sales" }));
  await page.goto(`${node.url}/console/batches`);
  await expect(page.getByRole("button", { name: "Create queue" })).toBeDisabled();
  await press(page, "Upload a file");
  await fill(page, "Queue", "mail");
  await choose(page, node, "mine.csv", "prompt\nWhy?\n");
  await expect(page.getByRole("dialog")).toContainText("1 message");
  await complete(page, node);
  await press(page, "Download results");
  const [download] = await Promise.all([page.waitForEvent("download"), complete(page, node)]);
  expect(await download.failure()).toBeNull();

  await page.goto(`${node.url}/console/queue?name=mail`);
  await expect(page.getByRole("table", { name: "Batches" }).getByRole("link")).toHaveText(["mine.csv"]);
  await page.goto(`${node.url}/console/batch?id=${foreign}`);
  await expect(page.getByText("Not found")).toBeVisible();
});
