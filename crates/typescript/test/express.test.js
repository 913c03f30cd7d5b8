import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { rateLimit } from "express-rate-limit";
import { rateLimit as rateLimit6 } from "express-rate-limit-6";
import { TollgateStore } from "tollgate/express";
import { inTurn, listen, statuses, visit } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const { client } = await startNode();
const HOUR_MS = 3_600_000;
const HEADERS = ["x-ratelimit-limit", "x-ratelimit-remaining", "ratelimit-policy"];

/** Returns what the steps observe. A step is a query string, or a function of the first limiter. */
async function observe(t, limiters, steps, newStore) {
  const logger = { error: (error) => seen.push(error), warn: (error) => seen.push(error) };
  const keyGenerator = ({ query }) => (query.json ? JSON.parse(query.json) : (query.key ?? "ann"));
  const middleware = limiters.map((options) =>
    rateLimit({ windowMs: HOUR_MS, keyGenerator, logger, store: newStore(), ...options }),
  );
  const app = express()
    .set("env", "test")
    .use(middleware, ({ query, rateLimit }, response) =>
      response.status(Number(query.status ?? 200)).json(rateLimit?.used),
    );
  const { url } = await listen(t, app);

  const seen = [];
  await inTurn(steps, async (step) => {
    if (typeof step === "function") return seen.push({ value: await step(middleware[0]) });
    const { status, headers, text } = await visit(`${url}/?${step}`);
    seen.push({ status, text, headers: HEADERS.map((name) => headers.get(name)), waits: headers.has("retry-after") });
  });
  return seen;
}

function scenario(name, limiters, steps, expected) {
  test(`as with the memory store: ${name}`, async (t) => {
    const actual = await observe(t, limiters, steps, () => new TollgateStore({ client, name }));
    assert.deepEqual(actual, await observe(t, limiters, steps, () => undefined));
    assert.deepEqual(
      actual.map(({ status, value }) => status ?? value),
      expected,
    );
  });
}

const hits = (count, query = "") => Array(count).fill(query);
const total = async (limiter) => (await limiter.getKey("ann"))?.totalHits;
const _ = undefined;

scenario("each key has its limit", [{ limit: 2 }], [...hits(4), "key=bob"], [200, 200, 429, 429, 200]);
scenario("a limit of 0 denies everything", [{ limit: 0, validate: false }], hits(2), [429, 429]);
scenario("an infinite limit allows everything", [{ limit: Infinity }], hits(2), [200, 200]);
scenario("max and the standard headers", [{ max: 1, standardHeaders: "draft-8" }], hits(2), [200, 429]);
scenario(
  "a handler sees every denied hit",
  [{ limit: 1, handler: (request, response) => response.status(418).json(request.rateLimit.used) }],
  hits(4),
  [200, 418, 418, 418],
);
scenario("skip", [{ limit: 1, skip: ({ query }) => "admin" in query }], ["", "admin", ""], [200, 200, 429]);
scenario(
  "skipFailedRequests",
  [{ limit: 2, skipFailedRequests: true }],
  [...hits(3, "status=500"), ...hits(5), total],
  [500, 500, 500, 200, 200, 429, 429, 429, 2],
);
scenario(
  "skipSuccessfulRequests",
  [{ limit: 2, skipSuccessfulRequests: true }],
  [...hits(3), "status=401", "", "status=401", "", total],
  [200, 200, 200, 401, 200, 401, 429, 3],
);
scenario(
  "getKey and resetKey",
  [{ limit: 1 }],
  [total, ...hits(3), total, (limiter) => limiter.resetKey("ann"), total, ...hits(2)],
  [_, 200, 429, 429, 3, _, _, 200, 429],
);
scenario("the window ends", [{ limit: 1, windowMs: 300 }], ["", () => sleep(400), ""], [200, _, 200]);
scenario("two limiters on one route", [{ limit: 3 }, { limit: 2 }], hits(4), [200, 200, 429, 429]);
scenario("two windows on one route", [{ limit: 2 }, { limit: 2, windowMs: 2 * HOUR_MS }], hits(3), [200, 200, 429]);
// The window is aligned to the epoch, so a long one keeps its boundary out of the test.
scenario(
  "a limit function",
  [{ limit: async ({ query }) => ("pro" in query ? 4 : 1), windowMs: 2 ** 31 - 1 }],
  [...hits(2), ...hits(3, "pro")],
  [200, 429, 200, 200, 429],
);

const long = "k".repeat(3000);
const odd = [
  `${long}1`,
  `${long}2`,
  "",
  "a\nb",
  "a\u0000b",
  "\u0085",
  "é".repeat(129),
  "\ud800",
  "\ud801",
  "sha256:",
  7,
  null,
];
const oddHits = odd.map((key) => `json=${encodeURIComponent(JSON.stringify(key))}`);
scenario("long and odd keys", [{ limit: 1 }], [...oddHits, ...oddHits], [...odd.map(() => 200), ...odd.map(() => 429)]);

test("a store that serves two limiters fails every request", async (t) => {
  const errors = [];
  const store = new TollgateStore({
    client,
    name: "reused",
    fallback: "allow",
    onError: (error) => errors.push(error),
  });
  const seen = await observe(
    t,
    [{ limit: 1, passOnStoreError: true }, { limit: 9 }].map((options) => ({
      ...options,
      logger: { error() {}, warn() {} },
    })),
    [""],
    () => store,
  );
  assert.equal(seen[0].status, 500);
  assert.match(errors[0].message, /serves one limiter/);
});

test("a limit function above maxLimit denies at maxLimit, and is reported", async (t) => {
  const errors = [];
  const store = new TollgateStore({ client, name: "max", maxLimit: 2, onError: (error) => errors.push(error.message) });
  const seen = await observe(t, [{ limit: () => 500, windowMs: 2 ** 31 - 1 }], hits(3), () => store);
  assert.deepEqual(
    seen.map(({ status }) => status),
    [200, 200, 429],
  );
  assert.deepEqual(errors, ["a key was denied at the store's maxLimit of 2 hits"]);
});

test("a hit waits for a resetKey that its caller did not await", async () => {
  const slow = Object.create(client);
  slow.reset = (request) => inTurn(Array(3), () => client.peek(request)).then(() => client.reset(request));
  const store = new TollgateStore({ client: slow, name: "unawaited" });
  store.init({ limit: 1, windowMs: HOUR_MS });
  await store.increment("ann");
  const [, { totalHits }] = await Promise.all([store.resetKey("ann"), store.increment("ann")]);
  assert.equal(totalHits, 1);
});

test("version 6 names its limit max", async (t) => {
  const limiter = rateLimit6({ max: 2, windowMs: HOUR_MS, store: new TollgateStore({ client, name: "version 6" }) });
  const { url } = await listen(
    t,
    express().use(limiter, (_request, response) => response.end()),
  );
  assert.deepEqual(await statuses(url, 3), [200, 200, 429]);
});
