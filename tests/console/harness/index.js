// The fixtures of the console's tests. Each test gets its own processes.

import { writeFile } from "node:fs/promises";
import { test as base, expect } from "@playwright/test";
import { serveFromSource, watchProblems } from "./browser.js";
import { Servers } from "./servers.js";

export { expect };
export { expectAccessible, screenshots } from "./checks.js";

/** @typedef {import("./node.js").Node} Node */
/** @typedef {import("@playwright/test").Page} Page */

/**
 * @typedef {object} Fixtures
 * @property {import("./servers.js").Config} config The configuration of `node` and `cluster`. Set it with `test.use`.
 * @property {Servers} servers Starts other processes.
 * @property {Node} node A standalone node that allows anonymous access.
 * @property {Node[]} cluster Three nodes.
 * @property {Node} demo The node of `tollgate demo`.
 * @property {string} provider The base URL of the example provider.
 * @property {string[]} problems Errors in the browser. Any entry fails the test.
 */

/** Text that must stay text in markup, URLs, shell commands and object keys. */
export const HOSTILE = [
  `<img src=x onerror=alert(1)>`,
  `"it's" $(echo x) \\`,
  "../a/b?c=d&e#%2F",
  "__proto__",
  "مرحبا 🚦",
  "W".repeat(120),
];

/** @type {import("@playwright/test").Fixtures<Fixtures, {}, import("@playwright/test").PlaywrightTestArgs>} */
const fixtures = {
  config: [{}, { option: true }],
  servers: async ({ context }, use, info) => {
    const servers = new Servers();
    await use(servers);
    if (info.status !== info.expectedStatus) await writeFile(info.outputPath("servers.log"), servers.logs());
    // Open pages must not poll ports that another process may get next.
    await context.setOffline(true).finally(() => servers.stop());
  },
  node: async ({ servers, config }, use) => use(await servers.node(config)),
  cluster: async ({ servers, config }, use) => use(await servers.cluster(config)),
  demo: async ({ servers }, use) => use(await servers.demo()),
  provider: async ({ servers }, use) => use(await servers.provider()),
  problems: [
    async ({ context }, use) => {
      if (process.env.CONSOLE_ASSETS) await serveFromSource(context);
      const problems = watchProblems(context);
      await use(problems);
      await context.unrouteAll({ behavior: "ignoreErrors" });
      expect(problems).toEqual([]);
    },
    { auto: true },
  ],
};

export const test = base.extend(fixtures);

/** Gives the browser a session without using the sign-in page. @param {Page} page @param {Node} node @param {string} token */
export async function signIn(page, node, token) {
  const headers = { "Tollgate-Console": "1", Origin: node.url };
  await expect(await page.request.post(`${node.url}/v1/session`, { data: { token }, headers })).toBeOK();
}
