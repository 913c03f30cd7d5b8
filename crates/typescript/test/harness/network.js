// Servers and requests on loopback.

import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

/** Nothing listens on this port, and the system never assigns it. */
export const DEAD_URL = "http://127.0.0.1:2";

/** Serves `handler` until the end of the test `t`. */
export async function listen(t, handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return { server, url: `http://127.0.0.1:${server.address().port}` };
}

let lastPort = randomInt(12_000, 18_000);

/** Returns a free port below the ephemeral range, so that no connection takes it before its server does. */
export async function freePort() {
  for (;;) {
    const server = createServer().listen(++lastPort, "127.0.0.1");
    if (await once(server, "listening").catch(() => false)) {
      await once(server.close(), "close");
      return lastPort;
    }
  }
}

/** Sends a request, and reads its whole response. */
export async function visit(url, headers = {}) {
  const response = await fetch(url, { headers, redirect: "manual" });
  return { status: response.status, headers: response.headers, text: await response.text() };
}

/** Calls `call` for each item in turn, and returns the results. */
export async function inTurn(items, call) {
  const results = [];
  for (const item of items) results.push(await call(item));
  return results;
}

export const statuses = (url, count) => inTurn(Array(count), async () => (await visit(url)).status);

/** Polls until `isDone` holds. The bound only turns a hang into a failure. */
export async function until(isDone) {
  const deadline = performance.now() + 120_000;
  while (!(await isDone())) {
    if (performance.now() > deadline) throw new Error(`still false: ${isDone}`);
    await sleep(50);
  }
}
