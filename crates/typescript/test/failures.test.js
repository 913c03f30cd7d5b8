// Each integration, with each kind of failure.

import assert from "node:assert/strict";
import { test } from "node:test";
import fastifyRateLimit from "@fastify/rate-limit";
import express from "express";
import { rateLimit as expressRateLimit } from "express-rate-limit";
import Fastify from "fastify";
import { RateLimiterMemory } from "rate-limiter-flexible";
import { Client, UsageError } from "tollgate";
import { TollgateStore } from "tollgate/express";
import { tollgateStore } from "tollgate/fastify";
import { rateLimit } from "tollgate/fetch";
import { RateLimiterTollgate } from "tollgate/flexible";
import { DEAD_URL, inTurn, listen, visit } from "./harness/network.js";
import { DEADLINE_MS, SHORT_DEADLINE_MS, startNode } from "./harness/nodes.js";

const [node, open] = await Promise.all([startNode(), startNode()]);
await node.command("tokens", "create", "--name", "admin", "--scope", "admin");
const dead = new Client({ url: DEAD_URL, deadlineMs: SHORT_DEADLINE_MS });
const wrongToken = new Client({ url: node.url, token: "wrong", deadlineMs: DEADLINE_MS });

const ann = () => "ann";

/** Each returns a function that sends a request under a limit of 1, and returns its status. `caller` gives its key. */
const INTEGRATIONS = {
  async express(t, { caller = ann, ...options }, passOnStoreError) {
    const store = new TollgateStore({ name: "failures", ...options });
    const app = express()
      .set("env", "test")
      .use(expressRateLimit({ limit: 1, store, passOnStoreError, keyGenerator: caller }), (_request, response) =>
        response.end(),
      );
    const { url } = await listen(t, app);
    return async () => (await visit(url)).status;
  },
  async fastify(_t, { caller = ann, ...options }, skipOnError) {
    const app = Fastify();
    await app.register(fastifyRateLimit, {
      max: 1,
      store: tollgateStore({ name: "failures", ...options }),
      skipOnError,
      keyGenerator: caller,
    });
    app.get("/", async () => "");
    return async () => (await app.inject("/")).statusCode;
  },
  async flexible(_t, { client, caller = ann, ...options }) {
    const limiter = new RateLimiterTollgate({
      storeClient: client,
      keyPrefix: "failures",
      points: 1,
      duration: 3600,
      ...options,
    });
    return () =>
      limiter.consume(caller()).then(
        () => 200,
        (error) => (error instanceof Error ? (error.statusCode ?? 500) : 429),
      );
  },
  async fetch(_t, { caller = ann, ...options }) {
    const identify = () => ({ user: caller() });
    const limit = rateLimit({ endpoint: "failures", identify, limit: { rate: 1, per: "1h" }, ...options });
    return () =>
      limit(new Request("http://127.0.0.1/"), () => new Response()).then(
        ({ status }) => status,
        () => 500,
      );
  },
};

/** Asserts the statuses of two requests, and that each failure is reported. */
async function check(t, name, options, statuses, errorName, libraryAllows) {
  const errors = [];
  const send = await INTEGRATIONS[name](t, { ...options, onError: (error) => errors.push(error.name) }, libraryAllows);
  assert.deepEqual(await inTurn(statuses, send), statuses);
  assert.deepEqual(errors, [errorName, errorName]);
}

for (const name of Object.keys(INTEGRATIONS)) {
  test(`${name}: an outage follows the fallback`, async (t) => {
    await check(t, name, { client: dead }, [503, 503], "UnavailableError");
    await check(t, name, { client: dead, fallback: "deny" }, [503, 503], "UnavailableError");
    await check(t, name, { client: dead, fallback: "allow" }, [200, 200], "UnavailableError");
  });

  test(`${name}: a wrong token or server lets no request pass`, async (t) => {
    const foreign = new Client({
      url: (await listen(t, (_request, response) => response.end("hello"))).url,
      deadlineMs: DEADLINE_MS,
    });
    await check(t, name, { client: wrongToken, fallback: "allow" }, [500, 500], "RejectedError");
    await check(t, name, { client: foreign, fallback: "allow" }, [500, 500], "ProtocolError");
  });

  test(`${name}: a missing or failing callback leaves one log entry`, async (t) => {
    for (const onError of [undefined, () => Promise.reject(new Error("callback"))]) {
      const log = t.mock.method(console, "error", () => {});
      const now = t.mock.method(performance, "now", () => 1);
      const send = await INTEGRATIONS[name](t, { client: dead, fallback: "allow", onError });
      assert.deepEqual(await inTurn(Array(3), send), [200, 200, 200]);
      assert.equal(log.mock.callCount(), 1);
      for (const { mock } of [log, now]) mock.restore();
    }
  });

  test(`${name}: callers without a key fail, and share no count`, async (t) => {
    const { client } = open;
    for (const key of [undefined, null, "", NaN, {}]) {
      await check(t, name, { client, caller: () => key, fallback: "allow" }, [500, 500], "UsageError", true);
    }
    for (const key of ["undefined", "null", 0]) {
      assert.deepEqual(await inTurn(Array(2), await INTEGRATIONS[name](t, { client, caller: () => key })), [200, 429]);
    }
  });

  test(`${name}: invalid options are rejected`, async (t) => {
    for (const options of [{ fallback: "local" }, { fallbak: "allow" }, { onError: "log" }]) {
      await assert.rejects(INTEGRATIONS[name](t, options), UsageError);
    }
  });
}

for (const name of ["express", "fastify"]) {
  test(`${name}: the library's option for store errors applies only to an outage`, async (t) => {
    await check(t, name, { client: dead }, [200, 200], "UnavailableError", true);
    await check(t, name, { client: dead, fallback: "deny" }, [503, 503], "UnavailableError", true);
    await check(t, name, { client: wrongToken }, [500, 500], "RejectedError", true);
  });
}

test("flexible: the insurance limiter applies only to an outage", async (t) => {
  const insuranceLimiter = new RateLimiterMemory({ points: 1, duration: 3600 });
  await check(t, "flexible", { client: wrongToken, insuranceLimiter }, [500, 500], "RejectedError");
  await check(t, "flexible", { client: dead, insuranceLimiter }, [200, 429], "UnavailableError");
});

test("a denial stands if its block fails", async (t) => {
  let passed = 0;
  const { url } = await listen(t, async (request, response) => {
    if (request.url === "/ready") return response.end();
    if (++passed > 2) return response.destroy();
    const answer = await fetch(open.url + request.url, {
      method: "POST",
      body: Buffer.concat(await request.toArray()),
    });
    response.writeHead(answer.status).end(await answer.text());
  });
  const client = new Client({ url, deadlineMs: DEADLINE_MS, discover: false });
  const errors = [];
  const onError = (error) => errors.push(error.name);
  const send = await INTEGRATIONS.flexible(t, { client, fallback: "allow", blockDuration: 60, onError });
  assert.deepEqual([await inTurn(Array(2), send), errors], [[200, 429], ["UnavailableError"]]);
});

/** Returns a client of a node that responds to every call with `status` and `body`. */
async function scripted(t, status, body, deadlineMs = DEADLINE_MS) {
  const { url } = await listen(t, (_request, response) => response.writeHead(status).end(JSON.stringify(body)));
  return new Client({ url, deadlineMs, discover: false });
}

const STORES = ["express", "fastify", "flexible"];
const failed = (status) => ({ results: [{ error: { status, detail: "failed" } }], degraded: status >= 500 });

test("an operation that keeps failing in the cluster is an outage", async (t) => {
  for (const status of [503, 504]) {
    const client = await scripted(t, 200, failed(status), SHORT_DEADLINE_MS);
    for (const name of STORES) {
      await check(t, name, { client }, [503, 503], "UnavailableError");
      await check(t, name, { client, fallback: "allow" }, [200, 200], "UnavailableError");
    }
  }
});

test("the next node gets the operations that were not applied, and the hits that may have been", async (t) => {
  const results = [{ count: 7, ttl_ms: 1000 }, ...[503, 504, 503, 504].flatMap((status) => failed(status).results)];
  const first = await listen(t, (_request, response) => response.end(JSON.stringify({ results, degraded: true })));
  const next = await startNode();
  const storeClient = new Client({ url: [first.url, next.url], deadlineMs: DEADLINE_MS, discover: false });
  const limiter = new RateLimiterTollgate({ storeClient, keyPrefix: "next", points: 9, duration: 3600, onError() {} });

  const hits = ["ann", "bob", "bob"].map((key) => limiter.consume(key));
  const outcomes = await Promise.allSettled([...hits, limiter.set("eve", 5, 60), limiter.set("joe", 5, 60)]);
  assert.deepEqual(
    outcomes.map(({ value, reason }) => value?.consumedPoints ?? reason.maybeCharged),
    [7, 1, 2, 5, true],
  );
  assert.deepEqual([await limiter.get("ann"), await limiter.get("joe")], [null, null]);
});

test("a reward with an unknown outcome is not sent again", async (t) => {
  const first = await listen(t, (_request, response) => response.end(JSON.stringify(failed(504))));
  const next = await startNode();
  const storeClient = new Client({ url: [first.url, next.url], deadlineMs: DEADLINE_MS, discover: false });
  const limiter = new RateLimiterTollgate({ storeClient, keyPrefix: "lost", points: 9, duration: 3600, onError() {} });
  await assert.rejects(limiter.reward("ann"), { maybeCharged: true });
});

test("a rejected call, a rejected operation or a response without a count lets no request pass", async (t) => {
  for (const [status, body, name, message] of [
    [404, { status: 404, detail: "no such route" }, "RejectedError", /404: no such route/],
    [200, failed(409), "RejectedError", /409: failed/],
    [200, { results: [{}] }, "ProtocolError", /lacks a count/],
    [200, { results: null }, "ProtocolError", /lacks a count/],
  ]) {
    const client = await scripted(t, status, body);
    for (const store of STORES) await check(t, store, { client, fallback: "allow" }, [500, 500], name);
    const limiter = new RateLimiterTollgate({
      storeClient: client,
      keyPrefix: "a",
      points: 1,
      duration: 1,
      onError() {},
    });
    await assert.rejects(limiter.consume("ann"), message);
  }
});

test("a 503 has Retry-After, and Fastify shows visitors no details", async (t) => {
  const options = { name: "visitors", onError() {} };
  const store = new TollgateStore({ ...options, client: dead });
  const { url } = await listen(t, express().set("env", "test").use(expressRateLimit({ store })));
  assert.equal((await visit(url)).headers.get("retry-after"), "1");
  await assert.rejects(dead.peek({ endpoint: "visitors" }), { status: 503 });

  for (const [client, ...expected] of [
    [dead, "1", "Service unavailable"],
    [wrongToken, undefined, "The rate limit check failed"],
  ]) {
    const app = Fastify();
    await app.register(fastifyRateLimit, { store: tollgateStore({ ...options, client }) });
    const response = await app.get("/", async () => "").inject("/");
    assert.deepEqual([response.headers["retry-after"], response.json().message], expected);
  }
});

test("an invalid limit or window fails at startup", async () => {
  for (const options of [
    { limit: 1, windowMs: 0 },
    { limit: NaN, windowMs: 1000 },
  ]) {
    assert.throws(() => new TollgateStore({ name: "invalid" }).init(options), UsageError);
  }
  const store = tollgateStore({ name: "invalid" });
  await assert.rejects(async () => await Fastify().register(fastifyRateLimit, { timeWindow: 0, store }), UsageError);
});

test("a store's token needs the scope acquire, and reaches only its own prefix and tenant", async () => {
  const consume = async (name, flags, prefix) => {
    const token = await node.command("tokens", "create", "--name", name, "--scope", ...flags);
    const storeClient = new Client({ url: node.url, token, prefix, deadlineMs: DEADLINE_MS });
    const limiter = new RateLimiterTollgate({ storeClient, keyPrefix: "own", points: 9, duration: 3600, onError() {} });
    return limiter.consume("ann").then(
      (result) => result.consumedPoints,
      (error) => error.problem.status,
    );
  };
  const cases = [
    [1, "acquire"],
    [2, "acquire", "--prefix", "shop", "--prefix", "app"],
    [1, "acquire", "--label", "org=a"],
    [2, "acquire", "--label", "org=a"],
    [1, "acquire", "--label", "org=b"],
    [403, "acquire", "--prefix", "shop"],
    [403, "read"],
  ];
  for (const [index, [expected, ...flags]] of cases.entries()) {
    assert.equal(await consume(`store-${index}`, flags), expected, String(flags));
  }
  assert.equal(await consume("shop", ["acquire", "--prefix", "shop"], "shop"), 1);
});
