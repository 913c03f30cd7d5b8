// Locators and steps for the components that all pages share.

import { expect } from "@playwright/test";

/** @typedef {import("@playwright/test").Page} Page */

/** @param {Page} page @param {string} table The table's label. @param {string} [text] */
export const rows = (page, table, text) =>
  page.getByRole("table", { name: table, exact: true }).locator("tbody tr", { hasText: text });

/** Opens a row's menu, and returns one of its items. @param {import("@playwright/test").Locator} row @param {string} name */
export async function menuItem(row, name) {
  await row.getByRole("button", { name: "Actions for" }).click();
  return row.page().getByRole("menuitem", { name });
}

/** @param {import("@playwright/test").Locator} row @param {string} name */
export const choose = async (row, name) => (await menuItem(row, name)).click();

/** Clicks a button of the open dialog. @param {Page} page @param {string} name */
export const press = (page, name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

/** Submits the open dialog, and returns the command that it showed. @param {Page} page @param {string} name */
export async function submit(page, name) {
  const command = await page.locator("dialog .command code").innerText();
  await press(page, name);
  await expect(page.locator("dialog form")).toHaveCount(0);
  return command;
}

/** Waits until a page has its data. @param {Page} page */
export async function loaded(page) {
  await expect(page.getByRole("heading", { level: 1 })).toBeVisible();
  await expect(page.locator("[aria-busy=true]:visible, .stale:visible")).toHaveCount(0);
  await expect(page.getByText(/Could not load|^(Page )?not found$/i)).toHaveCount(0);
}
