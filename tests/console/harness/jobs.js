// Fixtures and steps for the tests of batches and queues.

import { expect } from "./index.js";
/** @import { Node, Page } from "./index.js" */

/** @type {(node: Node, provider: string) => Promise<string>} */
export const addProvider = (node, provider) =>
  node.cli("providers", "add", "example", "--base-url", provider, "--model", "example", "--price", "example=30,150");

/** @type {(node: Node, settings?: object) => Promise<any>} */
export const addQueue = (node, settings) =>
  node.call("POST", "/v1/queues", { name: "mail", model: "example", attempts: 1, ...settings });

/**
 * Submits a batch to the queue `mail`, and returns its ID.
 * @type {(node: Node, name: string, messages: unknown[], settings?: object) => Promise<string>}
 */
export const submit = async (node, name, messages, settings) =>
  (await node.call("POST", "/v1/queues/mail/batches", { messages, metadata: { name }, ...settings })).id;

/** @type {(node: Node, path: string, expected: Record<string, unknown>) => Promise<void>} */
export const expectState = (node, path, expected) => expect.poll(() => node.get(path)).toMatchObject(expected);

/** @type {(page: Page, name: string) => Promise<void>} */
export const press = (page, name) => page.getByRole("button", { name, exact: true }).first().click();

/** @type {(page: Page, label: string, text: string) => Promise<void>} */
export const fill = (page, label, text) => page.getByRole("dialog").getByLabel(label, { exact: true }).fill(text);

/** @param {Page} page */
export const shownCommand = (page) => page.locator("dialog .command code").innerText();

/** The two ways to complete an action, which must have the same effect. */
export const WAYS = ["button", "command"];

/**
 * Completes the open dialog with its button, or by running its command.
 * @param {Page} page
 * @param {Node} node
 */
export async function complete(page, node, way = "button") {
  if (way === "command") {
    await node.shell(await shownCommand(page));
    await page.reload();
  } else {
    await page.locator("dialog [type=submit]").click();
  }
  await expect(page.getByRole("dialog")).toBeHidden();
}
