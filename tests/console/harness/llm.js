// Sets up the LLM proxy, and drives the dialogs of its pages.

import { expect } from "@playwright/test";

/** @import { Page } from "@playwright/test" */
/** @import { Node } from "./node.js" */

/**
 * Registers the example provider. A call to the model `paid` costs $1.20, and other models have no price.
 * @param {Node} node @param {string} url
 */
export function addProvider(node, url, settings = {}) {
  const prices = { paid: { input: 0, output: 100_000 } };
  return node.call("POST", "/v1/providers", {
    id: "example",
    kind: "openai_compatible",
    base_url: url,
    prices,
    ...settings,
  });
}

/**
 * Makes an LLM call, and returns its status.
 * @param {Node} node @param {{key?: string, content?: string, [field: string]: unknown}} options
 */
export async function chat(node, { key, content = crypto.randomUUID(), ...fields } = {}) {
  const body = { model: "paid", max_tokens: 12, messages: [{ role: "user", content }], ...fields };
  return (await node.request("POST", "/openai/v1/chat/completions", body, key)).status;
}

/** Selects an item of a row's menu. @param {Page} page @param {string} row @param {string} name */
export async function choose(page, row, name) {
  await page.getByRole("button", { name: `Actions for ${row}`, exact: true }).click();
  await page.getByRole("menuitem", { name }).click();
}

/** Fills the dialog's fields by label, and returns its command. @param {Page} page @param {Record<string, string>} values */
export async function fill(page, values = {}) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(values))
    await dialog
      .getByLabel(new RegExp(`^${label}`))
      .last()
      .fill(value);
  return (await dialog.locator(".command code").textContent()) ?? "";
}

/** @param {Page} page */
export const submit = (page) => page.getByRole("dialog").locator("[type=submit]").click();

/** Fills and submits the dialog, and returns its command. @param {Page} page @param {Record<string, string>} values */
export async function complete(page, values = {}) {
  const command = await fill(page, values);
  await submit(page);
  await expect(page.getByRole("dialog")).toBeHidden();
  return command;
}
