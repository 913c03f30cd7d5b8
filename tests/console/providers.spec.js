import { test, expect, signIn, expectAccessible, screenshots, HOSTILE } from "./harness/index.js";
import { addProvider, chat, choose, complete, fill, submit } from "./harness/llm.js";

test.use({
  config: { secrets: { master_key: "ab".repeat(32) }, llm: { retries: false }, circuit_breaker: { timeout: "10m" } },
});

test("a provider is added, edited, priced and removed as the commands say", async ({ page, node, provider }) => {
  await page.goto(`${node.url}/console/providers`);
  await expect(page.getByText("No providers yet")).toBeVisible();
  await page.getByRole("button", { name: "Add provider" }).click();
  await page.getByLabel("Type", { exact: true }).selectOption("openai_compatible");
  await submit(page);
  await expect(page.getByLabel("Base URL")).toHaveAttribute("aria-invalid", "true");
  await screenshots(page, "providers-add");
  const secret = "sk-very-secret-value";
  const commands = [
    await complete(page, { ID: "local", Base: provider, "API key": secret, Requests: "50", Tokens: "900" }),
  ];

  await choose(page, "local", "Edit");
  commands.push(await complete(page, { Requests: "", Concurrent: "3", "New API key": `${secret}-2` }));
  await choose(page, "local", "Set a price");
  commands.push(await complete(page, { Model: "llama-*", Input: "0", Output: "2.5" }));
  const stored = await node.get("/v1/providers/local");
  expect(stored.limits).toEqual({ tpm: 900, concurrency: 3 });
  expect(stored.prices).toEqual({ "llama-*": { input: 0, output: 2.5 } });
  expect(commands.join() + (await page.content())).not.toContain(secret);

  await choose(page, "local", "Remove");
  const remove = await complete(page, { Type: "local" });
  await expect(page.getByText("No providers yet")).toBeVisible();
  await node.shell(`PROVIDER_API_KEY=${secret}-2; umask 077; echo ${secret} > provider.key\n${commands.join("\n")}`);
  expect(await node.get("/v1/providers/local")).toEqual(stored);
  await node.shell(remove);
});

test("a route keeps the settings that its form does not show", async ({ page, node, provider }) => {
  for (const id of ["first", "second"]) await addProvider(node, provider, { id });
  const hidden = { attempts: 2, hedge: true, cache: false, deadline_ms: 5000, jitter: "decorrelated" };
  await node.call("PUT", "/v1/routes/chat", { providers: [{ id: "first", model: "org/llama:8" }], ...hidden });
  await page.goto(`${node.url}/console/providers`);
  await page.getByRole("button", { name: "Create route" }).click();
  await fill(page, { Name: "chat" });
  await submit(page);
  await expect(page.getByText("A route with this name exists.")).toBeVisible();
  await complete(page, { Name: "other" });
  expect((await node.get("/v1/routes/other")).providers).toHaveLength(1);

  await choose(page, "chat", "Edit");
  await page.getByRole("button", { name: "Add a provider" }).click();
  await expectAccessible(page);
  await screenshots(page, "providers-route");
  const put = await complete(page, { Model: "paid", Weight: "3" });
  const stored = await node.get("/v1/routes/chat");
  expect(stored).toMatchObject({ ...hidden, providers: [{ id: "first" }, { id: "second", priority: 1, weight: 3 }] });

  await choose(page, "chat", "Remove");
  const remove = await complete(page);
  expect((await node.request("GET", "/v1/routes/chat")).status).toBe(404);
  await node.shell(put);
  expect(await node.get("/v1/routes/chat")).toEqual(stored);
  await node.shell(remove);
});

test("savings show until the cache is cleared", async ({ page, node, provider }) => {
  await addProvider(node, provider);
  const repeat = () => chat(node, { content: "Hello", temperature: 0 });
  for (let call = 0; call < 3; call++) await repeat();
  await page.goto(`${node.url}/console/providers`);
  await expect(page.getByRole("main")).toContainText(/Estimated savings\s*\$2\.40/);
  await page.getByRole("button", { name: "Clear cache" }).click();
  const command = await complete(page);
  await repeat();
  await expect(page.getByRole("main")).toContainText(/Cost\s*\$2\.40/);
  await node.shell(command);
});

test("a provider that rejects the key is not shown as healthy", async ({ page, node, provider }) => {
  await addProvider(node, provider);
  await chat(node, { content: "Hello\n/status 401" });
  await page.goto(`${node.url}/console/providers`);
  await expect(page.getByText("API key rejected")).toBeVisible();
  await page.goto(`${node.url}/console/`);
  await expect(page.getByText("A provider fails calls: API key rejected")).toBeVisible();
});

test("a reader sees the headroom, breakers and missing nodes of the cluster", async ({ page, cluster, provider }) => {
  await addProvider(cluster[0], provider, { limits: { limit: 50, time_window: 86_400 } });
  for (const node of cluster) await expect.poll(() => chat(node)).toBe(200);
  await page.goto(`${cluster[0].url}/console/providers`);
  await expect(page.getByRole("main")).toContainText(/Cost\s*\$3\.60/);
  await expect(page.getByRole("main")).toContainText("3 of 50 · 47 free");

  for (let call = 0; call < 6; call++) await chat(cluster[1], { model: HOSTILE[0], content: `${call}\n/status 500` });
  await page.goto("about:blank");
  await signIn(page, cluster[0], await cluster[0].token({ scopes: ["read"] }));
  await page.goto(`${cluster[0].url}/console/providers`);
  await expect(page.getByText("Breaker open")).toBeVisible();
  await expect(page.getByRole("main")).toContainText(HOSTILE[0]);
  await expect(page.getByRole("button", { name: "Add provider" })).toBeDisabled();
  await screenshots(page, "providers-breaker");
  await cluster[2].kill();
  await expect(page.getByText("These figures are incomplete")).toBeVisible();
});
