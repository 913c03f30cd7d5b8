import { expect, expectAccessible, screenshots, test } from "./harness/index.js";

test("the keyboard skips to the content and jumps to a limit", async ({ page, node }) => {
  await node.shell("echo '{name: checkout, rate: 1, per: 1h}' | tollgate limits put -");
  await page.goto(node.url);
  await expect(page).toHaveTitle(/Overview/);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("main")).toBeFocused();

  await page.keyboard.press("Control+k");
  await expect(page.getByRole("dialog")).toBeVisible();
  await expectAccessible(page);
  await screenshots(page, "jump");
  await page.keyboard.type("checko");
  await expect(page.getByRole("option", { name: "checkout" })).toBeVisible();
  await page.keyboard.press("Enter");
  await expect(page).toHaveTitle(/checkout/);
  await page.goBack();
  await expect(page).toHaveTitle(/Overview/);
});

test("the chosen theme survives a reload", async ({ page, node }) => {
  await page.goto(node.url);
  await page.getByRole("button", { name: "Switch to the dark theme" }).click();
  await page.reload();
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("the phone menu leads away from an unknown page and closes", async ({ page, node }) => {
  await page.setViewportSize({ width: 390, height: 844 });
  await page.goto(`${node.url}/console/unknown`);
  await expect(page).toHaveTitle(/Page not found/);
  await page.getByRole("button", { name: "Menu" }).click();
  await expectAccessible(page);
  await page.getByRole("navigation").getByRole("link", { name: "Overview" }).click();
  await expect(page).toHaveTitle(/Overview/);
  await expect(page.getByRole("navigation")).toBeHidden();
});
