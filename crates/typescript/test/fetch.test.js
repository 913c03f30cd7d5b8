import assert from "node:assert/strict";
import { test } from "node:test";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { rateLimit } from "tollgate/fetch";
import { inTurn, listen, statuses, visit } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const node = await startNode();
const daily = (rate, name = "daily") => ({ name, algorithm: "sliding_window", rate, per: "1d" });
const identify = (request) => ({ user: new URL(request.url).searchParams.get("user") });
const limiter = (endpoint, options) => rateLimit({ client: node.client, endpoint, identify, ...options });

async function hono(t, limiters, handler = (context) => context.text("ok")) {
  const app = new Hono().onError((_error, context) => context.text("failed", 500));
  for (const limit of limiters) {
    app.use(async (context, next) => {
      context.res = await limit(context.req.raw, () => next().then(() => context.res));
    });
  }
  return (await listen(t, getRequestListener(app.get("/", handler).fetch, { overrideGlobalObjects: false }))).url;
}

test("each user has a limit, and responses carry the node's headers", async (t) => {
  const url = await hono(t, [limiter("users", { limit: daily(1) })]);
  const users = ["ann", "a\r\nSet-Cookie: x", "k".repeat(3000), `${"k".repeat(3000)}2`, ""];
  for (const query of [...users.map((user) => new URLSearchParams({ user })), "anonymous"]) {
    const [first, second] = await inTurn(Array(2), () => visit(`${url}/?${query}`));
    assert.deepEqual([first.status, first.text, second.status], [200, "ok", 429]);
    assert.match(first.headers.get("ratelimit"), /^"request\/daily";r=0;t=\d+$/);
    assert.ok(Number(second.headers.get("retry-after")) > 86_000);
  }
});

test("configured limits apply, and a request that matches none is reported", async (t) => {
  const body = JSON.stringify({ match: { endpoint: "search" }, rate: 1, per: "1d" });
  assert.equal((await fetch(`${node.url}/v1/limits/search`, { method: "PUT", body })).status, 201);
  const errors = [];
  const onError = (error) => errors.push(error.message);
  assert.deepEqual(await statuses(await hono(t, [limiter("search", { onError })]), 2), [200, 429]);
  assert.deepEqual(await statuses(await hono(t, [limiter("serach", { onError })]), 1), [200]);
  assert.deepEqual(errors, ["no limit matches a request to serach"]);
});

test("nested middleware adds its headers, also to an immutable response", async (t) => {
  const limiters = ["outer", "inner"].map((name) => limiter(name, { limit: daily(5, name) }));
  const { status, headers } = await visit(await hono(t, limiters, () => Response.redirect("http://127.0.0.1/")));
  assert.equal(status, 302);
  assert.match(headers.get("ratelimit"), /^"request\/inner";r=4;t=\d+, "request\/outer";r=4;t=\d+$/);
});

test("onDenied builds the denial", async (t) => {
  const onDenied = (_request, { remaining }) => Response.json({ remaining }, { status: 402 });
  const url = await hono(t, [limiter("custom", { limit: daily(3), cost: 2, onDenied })]);
  const [, { status, text, headers }] = await inTurn(Array(2), () => visit(url));
  assert.deepEqual([status, text, headers.has("retry-after")], [402, '{"remaining":1}', true]);
});

test("a permit is held while the handler runs, and released even if it throws", async () => {
  const limit = limiter("permits", { limits: [{ algorithm: "concurrency", burst_limit: 1, ttl: "1h" }, daily(3)] });
  const call = (next) => limit(new Request("http://127.0.0.1/"), next);
  const ok = () => new Response();
  assert.equal((await call(() => call(ok))).status, 429);
  await assert.rejects(
    call(() => Promise.reject(new Error("handler"))),
    /handler/,
  );
  assert.deepEqual(await inTurn(Array(2), async () => (await call(ok)).status), [200, 429]);
});
