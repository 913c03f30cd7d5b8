// Setup of the browser context that every test uses.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { REPOSITORY } from "./program.js";

/** @typedef {import("@playwright/test").BrowserContext} BrowserContext */

const ASSETS = join(REPOSITORY, "crates/server/console/assets");

/**
 * Returns a list that collects uncaught errors, CSP violations, native dialogs, missing assets and foreign requests.
 * @param {BrowserContext} context
 */
export function watchProblems(context) {
  /** @type {string[]} */
  const problems = [];
  context.on("weberror", (event) => problems.push(`uncaught error: ${event.error().stack || event.error()}`));
  context.on("console", (message) => {
    if (/Content.Security.Policy|Trusted(HTML|Script)/i.test(message.text())) problems.push(message.text());
  });
  context.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") problems.push(`native dialog: ${dialog.message()}`);
    return dialog.accept();
  });
  context.on("request", (request) => {
    const { hostname } = new URL(request.url());
    if (!["", "127.0.0.1", "localhost"].includes(hostname)) problems.push(`foreign request: ${request.url()}`);
  });
  context.on("response", (response) => {
    const url = response.url();
    if (response.status() === 404 && url.includes("/console/assets/")) problems.push(`missing asset: ${url}`);
  });
  return problems;
}

/**
 * Serves the page and its assets from the source folder, so that an edit needs no rebuild.
 * @param {BrowserContext} context
 */
export async function serveFromSource(context) {
  await context.route(/^http:\/\/[^/]+\/(console\b.*)?$/, async (route) => {
    const [, asset] = new URL(route.request().url()).pathname.split("/console/assets/");
    if (asset) {
      const path = join(ASSETS, asset);
      return route.fulfill(existsSync(path) ? { path } : { status: 404 });
    }

    // The policy depends on the cluster's members, so it comes from the node.
    const response = await route.fetch().catch(() => undefined);
    if (!response) return route.abort();
    const headers = {
      "content-security-policy": response.ok() ? response.headers()["content-security-policy"] : "default-src 'self'",
    };
    return route.fulfill({ path: join(ASSETS, "index.html"), headers });
  });
}
