import assert from "node:assert/strict";
import { test } from "node:test";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { NextResponse } from "next/server.js";
import { UnavailableError } from "tollgate";
import { rateLimit } from "tollgate/fetch";
import { inTurn, listen, statuses, until, visit } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const node = await startNode();
const daily = (rate, name = "daily") => ({ name, algorithm: "sliding_window", rate, per: "1d" });
const identify = (request) => ({ user: new URL(request.url).searchParams.get("user") ?? "ann" });
const limiter = (endpoint, options) => rateLimit({ client: node.client, endpoint, identify, ...options });

async function hono(t, limiters, handler = (context) => context.text("ok")) {
  const app = new Hono().onError((_error, context) => context.text("failed", 500));
  for (const limit of limiters) {
    app.use(async (context, next) => {
      context.res = await limit(context.req.raw, () => next().then(() => context.res));
    });
  }
  return (await listen(t, getRequestListener(app.all("/", handler).fetch, { overrideGlobalObjects: false }))).url;
}

test("each user has a limit, and responses carry the node's headers", async (t) => {
  const url = await hono(t, [limiter("users", { limit: daily(1) })]);
  const users = ["ann", "a\r\nSet-Cookie: x", "k".repeat(3000), `${"k".repeat(3000)}2`];
  for (const query of users.map((user) => new URLSearchParams({ user }))) {
    const [first, second] = await inTurn(Array(2), () => visit(`${url}/?${query}`));
    assert.deepEqual([first.status, first.text, second.status], [200, "ok", 429]);
    assert.match(first.headers.get("ratelimit"), /^"request\/daily";r=0;t=\d+$/);
    assert.ok(Number(second.headers.get("retry-after")) > 86_000);
  }
});

test("a lockout blocks a user from the first denial until a reset", async (t) => {
  const limit = { rate: 1, per: "1h", by: ["user"], lockout: ["5h", "1d"] };
  const url = await hono(t, [limiter("login", { limit })]);
  const hours = async () => Math.round(Number((await visit(url)).headers.get("retry-after")) / 3600);
  const ann = { endpoint: "login", labels: { user: "ann" }, limit };

  assert.equal(await hours(), 0);
  const { allowed, limits, retry_after_ms: waitMs } = await node.client.peek(ann);
  assert.deepEqual([allowed, limits[0].used, waitMs < 2 * 3_600_000], [false, 1, true]);
  assert.deepEqual(await inTurn(Array(2), hours), [5, 5]);
  assert.equal((await visit(`${url}/?user=ben`)).status, 200);

  await node.client.reset(ann);
  assert.deepEqual(await inTurn(Array(2), hours), [0, 5]);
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

const ok = () => new Response();
const get = (options) => new Request("http://127.0.0.1/", options);

test("reordered limits and an edited rate keep the usage", async () => {
  const hourly = (rate) => ({ rate, per: "1h" });
  const weekly = (rate) => ({ rate, per: "7d" });
  const deployments = [
    [hourly(900), weekly(2)],
    [weekly(2), hourly(900)],
    [weekly(2), hourly(800)],
    [hourly(800), weekly(3)],
    [weekly(3)],
  ];
  const seen = await inTurn(deployments, async (limits) => (await limiter("edits", { limits })(get(), ok)).status);
  assert.deepEqual(seen, [200, 200, 429, 200, 429]);
});

test("identify can read the body in any way, and the handler reads it again", async (t) => {
  const readers = {
    json: async (request) => (await request.json()).user,
    twice: async (request) => (await request.text()) && (await request.json()).user,
    stream: async (request) => (await new Response(request.body).json()).user,
    clone: async (request) => (await request.clone().json()).user,
  };
  for (const [name, read] of Object.entries(readers)) {
    const limit = limiter(name, { limit: daily(1), identify: async (request) => ({ user: await read(request) }) });
    const url = await hono(t, [limit], async (context) => context.text((await context.req.json()).user));
    const seen = await inTurn(["ann", "ann", "bob"], async (user) => {
      const response = await fetch(url, { method: "POST", body: JSON.stringify({ user }) });
      return response.text();
    });
    assert.deepEqual(seen, ["ann", "Too many requests\n", "bob"], name);
  }
});

test("identify gets the request itself and the context, and an unread body is not cloned", async (t) => {
  const request = get({ method: "POST", body: "upload" });
  const clone = t.mock.method(request, "clone");
  const identify = t.mock.fn((_request, user) => ({ user }));
  const response = await limiter("context", { limit: daily(1), identify })(
    request,
    async () => new Response(await request.text()),
    "ann",
  );
  assert.equal(identify.mock.calls[0].arguments[0], request);
  assert.deepEqual([await response.text(), request.bodyUsed, clone.mock.callCount()], ["upload", true, 0]);
});

test("an identify that fails or omits the caller lets no request pass", async () => {
  for (const [identify, error] of [
    [(request) => request.json(), SyntaxError],
    [() => undefined, /at least one label/],
    [() => ({}), /at least one label/],
    [() => ({ tier: "free", user: null }), /no value for the label "user"/],
  ]) {
    const limit = limiter("failing", { limit: daily(1), identify, fallback: "allow", onError() {} });
    await assert.rejects(limit(get({ method: "POST", body: "{" }), assert.fail), error);
  }
});

test("a permit is held while the handler runs, and released even if it throws", async () => {
  const limit = limiter("permits", { limits: [{ algorithm: "concurrency", burst_limit: 1, ttl: "1h" }, daily(3)] });
  const call = (next) => limit(new Request("http://127.0.0.1/"), next);
  assert.equal(await (await call(() => call(ok))).text(), "Too many requests\n");
  await assert.rejects(
    call(() => Promise.reject(new Error("handler"))),
    /handler/,
  );
  assert.deepEqual(await inTurn(Array(2), async () => (await call(ok)).status), [200, 429]);
});

const permits = (count) => ({ algorithm: "concurrency", burst_limit: count, ttl: "1h" });
const chunk = new TextEncoder().encode("chunk");

/** Returns a response whose body has one chunk and stays open, and the controller of that body. */
function openStream(init) {
  const stream = { isCancelled: false };
  const source = {
    start(controller) {
      stream.controller = controller;
      controller.enqueue(chunk);
    },
    cancel() {
      stream.isCancelled = true;
    },
  };
  return Object.assign(stream, { response: new Response(new ReadableStream(source), init) });
}

test("2 of 20 streams pass a concurrency of 2, and their end frees the permits", async (t) => {
  const streams = [];
  const url = await hono(t, [limiter("streams", { limit: permits(2) })], () => {
    streams.push(openStream());
    return streams.at(-1).response;
  });
  const responses = await inTurn(Array(20), () => fetch(url));
  assert.deepEqual(
    responses.map(({ status }) => status),
    [200, 200, ...Array(18).fill(429)],
  );

  streams[0].controller.close();
  assert.equal(await responses[0].text(), "chunk");
  const third = await fetch(url);
  assert.deepEqual([third.status, (await visit(url)).status], [200, 429]);

  // The visitor disconnects.
  await responses[1].body.cancel();
  await until(async () => (await fetch(url, { method: "HEAD" })).status === 200);
  assert.ok(streams[1].isCancelled);
  await third.body.cancel();
});

for (const [name, end] of Object.entries({
  ends: ({ controller }, response) => Promise.all([controller.close(), response.text()]),
  fails: ({ controller }, response) =>
    Promise.all([controller.error(new Error("body")), assert.rejects(response.text(), /body/)]),
  "is cancelled": (stream, response) => response.body.cancel().then(() => assert.ok(stream.isCancelled)),
  "reaches its declared length": async ({ controller }, response) => {
    controller.enqueue(chunk);
    const reader = response.body.getReader();
    await inTurn(Array(2), () => reader.read());
  },
})) {
  test(`a permit is free as soon as the body ${name}`, async () => {
    const limit = limiter(name.replaceAll(" ", "-"), { limit: permits(1), onError: assert.fail });
    const stream = openStream({ status: 201, headers: { "content-length": 2 * chunk.length } });
    const response = await limit(get(), () => stream.response);
    assert.deepEqual([response.status, response.headers.has("ratelimit")], [201, true]);
    assert.equal((await limit(get(), ok)).status, 429);
    await end(stream, response);
    assert.equal((await limit(get(), ok)).status, 200);
  });
}

test("a body that no server will read holds no permit", async () => {
  const limit = limiter("unread", { limit: permits(1) });
  const isFree = async () => (await limit(get(), ok)).status === 200;
  for (const options of [{ method: "HEAD" }, { signal: AbortSignal.abort() }]) {
    await limit(get(options), () => openStream().response);
    assert.ok(await isFree());
  }

  const visitor = new AbortController();
  const request = get({ signal: visitor.signal });
  await limit(request, () => openStream().response);
  assert.ok(!(await isFree()));
  visitor.abort();
  await until(isFree);
  assert.ok(request.signal.aborted);
});

test("a permit is renewed while the handler runs and while the body is read, also after an outage", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const [calls, errors] = [[], []];
  const client = {
    acquire: async () => ({ allowed: true, headers: {}, limits: [{}], reservation: "r", ttl_ms: 60_000 }),
    settle: async () => calls.push("settle"),
    async renew() {
      if (calls.push("renew") === 2) throw new UnavailableError("down", { maybeCharged: false });
      return { ttl_ms: 60_000 };
    },
  };
  /** Lets a third of the `ttl` pass, and returns the number of calls so far. */
  const advance = async () => {
    await new Promise(setImmediate);
    t.mock.timers.tick(20_000);
    await new Promise(setImmediate);
    return calls.length;
  };

  const handler = Promise.withResolvers();
  const limit = limiter("renewals", { client, onError: (error) => errors.push(error.name) });
  const pending = limit(get(), () => handler.promise);
  assert.deepEqual(await inTurn(Array(3), advance), [1, 2, 3]);

  handler.resolve(openStream().response);
  const reader = (await pending).body.getReader();
  assert.deepEqual(await inTurn(Array(2), advance), [3, 3], "an unread body is left to expire");
  await reader.read();
  assert.deepEqual(await inTurn(Array(2), advance), [5, 6]);

  await reader.cancel();
  assert.deepEqual([await advance(), calls.at(-1), errors], [7, "settle", ["UnavailableError"]]);
});

test("a node accepts the renewal", async (t) => {
  const renew = t.mock.method(node.client, "renew");
  await limiter("renewed", { limit: permits(1) })(get(), () =>
    until(() => renew.mock.callCount() > 0)
      .then(() => renew.mock.calls[0].result)
      .then(ok),
  );
  assert.ok((await renew.mock.calls[0].result).ttl_ms > 3_000_000);
});

test("a permit cannot be handed over to a Next.js route", async () => {
  const body = JSON.stringify({ match: { endpoint: "configured-permit" }, ...permits(1) });
  assert.equal((await fetch(`${node.url}/v1/limits/handover`, { method: "PUT", body })).status, 201);
  const errors = [];
  const onError = (error) => errors.push(error.name);
  for (const next of [() => NextResponse.next(), () => NextResponse.rewrite("http://127.0.0.1/other")]) {
    await assert.rejects(limiter("handover", { limit: permits(1), onError })(get(), next), /in the route handler/);
    assert.equal((await limiter("configured-permit", { onError })(get(), next)).status, 200);
    assert.equal((await limiter("handover", { limit: daily(2), onError })(get(), next)).status, 200);
  }
  assert.deepEqual(errors, Array(4).fill("UsageError"));
});

test("configured limits see the method, and an inline limit has one bucket for all methods", async () => {
  const body = JSON.stringify({ match: { endpoint: "methods", method: "GET" }, rate: 1, per: "1d" });
  assert.equal((await fetch(`${node.url}/v1/limits/methods`, { method: "PUT", body })).status, 201);
  const seen = (limit, methods) => inTurn(methods, async (method) => (await limit(get({ method }), ok)).status);
  assert.deepEqual(await seen(limiter("methods", { onError() {} }), ["GET", "HEAD", "POST"]), [200, 429, 200]);
  for (const options of [{ limit: daily(1, "one") }, { limits: [daily(1, "list")] }]) {
    assert.deepEqual(await seen(limiter("any-method", options), ["GET", "POST"]), [200, 429]);
  }
  const byMethod = limiter("each-method", { limit: { ...daily(1), by: "method" } });
  assert.deepEqual(await seen(byMethod, ["GET", "POST", "POST"]), [200, 200, 429]);
});
