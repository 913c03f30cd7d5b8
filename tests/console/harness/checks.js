// Checks of accessibility and layout.

import { join } from "node:path";
import { expect, test } from "@playwright/test";
import axe from "axe-core";

/** @typedef {import("@playwright/test").Page} Page */

const THEMES = /** @type {const} */ (["dark", "light"]);
const SCREENS = { phone: { width: 390, height: 844 }, wide: { width: 1440, height: 900 } };

/** Expects no axe violations in either theme. @param {Page} page */
export async function expectAccessible(page) {
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  for (const colorScheme of THEMES) {
    await page.emulateMedia({ colorScheme });
    await painted(page);
    /** @type {axe.Result[]} */
    const violations = await page.evaluate(
      "axe.run({ preload: false, resultTypes: ['violations'] }).then((result) => result.violations)",
    );
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
    );
    expect(found, `axe violations in the ${colorScheme} theme`).toEqual([]);
  }
}

/**
 * Expects the page to fit a phone and a wide screen. If CONSOLE_SHOTS names a folder, saves both in each theme there.
 * @param {Page} page @param {string} name
 */
export async function screenshots(page, name) {
  const folder = process.env.CONSOLE_SHOTS;
  const fullPage = (await page.locator("dialog[open]").count()) === 0;
  for (const [screen, size] of Object.entries(SCREENS)) {
    await page.setViewportSize(size);
    await painted(page);
    if (folder) {
      test.slow();
      for (const colorScheme of THEMES) {
        await page.emulateMedia({ colorScheme });
        await painted(page);
        await page.screenshot({ path: join(folder, `${name}-${screen}-${colorScheme}.png`), fullPage });
      }
    }
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    expect.soft(width, `${name} must not scroll sideways`).toBeLessThanOrEqual(size.width);
  }
}

/** @param {Page} page */
function painted(page) {
  return page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
}
