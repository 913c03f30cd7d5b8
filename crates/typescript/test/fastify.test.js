import assert from "node:assert/strict";
import { test } from "node:test";
import rateLimit from "@fastify/rate-limit";
import Fastify from "fastify";
import rateLimit9 from "fastify-rate-limit-9";
import { tollgateStore } from "tollgate/fastify";
import { inTurn } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const { client } = await startNode();
const HEADERS = ["x-ratelimit-limit", "x-ratelimit-remaining", "ratelimit-limit", "ratelimit-remaining"];
const ok = async () => "ok";
const own = (options) => ({ config: { rateLimit: options } });

async function observe(options, addRoutes, paths, plugin = rateLimit) {
  const app = Fastify();
  await app.register(plugin, { timeWindow: "1 hour", ...options });
  app.get("/", ok).get("/other", ok);
  addRoutes(app);

  return inTurn(paths, async (path) => {
    const { statusCode: status, headers, body } = await app.inject(path);
    const waitHours = Math.round((headers["retry-after"] ?? 0) / 3600);
    return { status, waitHours, headers: HEADERS.map((name) => headers[name]), body: status === 200 && body };
  });
}

function scenario(name, options, paths, expected, addRoutes = () => {}) {
  test(`as with the memory store: ${name}`, async () => {
    const actual = await observe({ ...options, store: tollgateStore({ client, name }) }, addRoutes, paths);
    assert.deepEqual(actual, await observe(options, addRoutes, paths));
    assert.deepEqual(
      actual.map(({ status }) => status),
      expected,
    );
  });
}

const hits = (count, path = "/") => Array(count).fill(path);

scenario("routes share the global limit", { max: 2 }, ["/", "/other", "/"], [200, 200, 429]);
scenario("a max of 0 denies everything", { max: 0 }, hits(2), [429, 429]);
scenario("the draft headers", { max: 1, enableDraftSpec: true }, hits(2), [200, 429]);
scenario("ban", { max: 1, ban: 2 }, hits(5), [200, 429, 429, 403, 403]);
scenario("a high ban", { max: 1, ban: 110 }, hits(113), [200, ...hits(110, 429), 403, 403]);
scenario("continueExceeding", { max: 1, continueExceeding: true }, hits(3), [200, 429, 429]);
scenario("exponentialBackoff", { max: 1, exponentialBackoff: true }, hits(5), [200, 429, 429, 429, 429]);
scenario(
  "keyGenerator and allowList",
  { max: 1, keyGenerator: ({ query }) => query.key, allowList: ["root"] },
  [...hits(2, "/?key=ann"), ...hits(2, "/?key=root"), ...hits(2)],
  [200, 429, 200, 200, 200, 429],
);
scenario(
  "functions for max and timeWindow",
  { max: async ({ query }) => ("pro" in query ? 3 : 1), timeWindow: async () => 7_200_000 },
  ["/", ...hits(3, "/?pro"), "/"],
  [200, 200, 200, 429, 429],
);
scenario(
  "each route has its own limit",
  { max: 1 },
  ["/", "/a", "/b", "/a", "/free", "/free"],
  [200, 200, 200, 429, 200, 200],
  (app) =>
    app
      .get("/a", own({ max: 1 }), ok)
      .get("/b", own({ max: 1 }), ok)
      .get("/free", own(false), ok),
);
scenario("groupId", { max: 1 }, ["/a", "/b", "/a", "/b"], [200, 200, 429, 429], (app) =>
  app.get("/a", own({ groupId: "g" }), ok).get("/b", own({ groupId: "g" }), ok),
);
scenario("limiters without a route", { global: false }, ["/a", "/b", "/a"], [200, 200, 429], (app) => {
  for (const path of ["/a", "/b"]) app.get(path, { preHandler: app.rateLimit({ max: 1 }) }, ok);
});
scenario(
  "createRateLimit reads and refunds",
  { global: false },
  ["/refund", "/read", "/hit", "/hit", "/read", "/refund", "/hit", "/hit"],
  [200, 200, 200, 200, 429, 200, 200, 429],
  (app) => {
    const check = app.createRateLimit({ max: 2 });
    for (const [path, options] of Object.entries({
      "/hit": {},
      "/read": { increment: false },
      "/refund": { refund: true },
    })) {
      app.get(path, async (request, reply) => {
        const { isExceeded, remaining } = await check(request, options);
        return reply.code(isExceeded ? 429 : 200).send(`${remaining}`);
      });
    }
  },
);

test("with continueExceeding, a denial outlasts the hits that caused it", async () => {
  // Raising the limit frees capacity, as the end of the first hit's window would.
  const paths = ["/?max=1", "/?max=1", "/?max=5"];
  for (const [continueExceeding, last] of [
    [true, 429],
    [false, 200],
  ]) {
    const store = tollgateStore({ client, name: `outlasts ${continueExceeding}` });
    const seen = await observe({ max: ({ query }) => Number(query.max), continueExceeding, store }, () => {}, paths);
    assert.deepEqual(
      seen.map(({ status }) => status),
      [200, 429, last],
    );
  }
});

test("a full count of denials denies nothing", async () => {
  const options = { max: ({ query }) => Number(query.max), store: tollgateStore({ client, name: "full" }) };
  const seen = await observe(options, () => {}, [...hits(110, "/?max=1"), "/?max=5"]);
  assert.deepEqual(
    seen.map(({ status }) => status),
    [200, ...hits(109, 429), 200],
  );
});

/** Returns a store with a window of an hour, a function that hits it, and one that lets most of a window pass. */
function pacedStore(name, options) {
  // Time passes by expiring the buckets that last one window, unless they were charged since the previous pause.
  const buckets = new Map();
  const observer = Object.create(client);
  for (const method of ["acquire", "reserve"]) {
    observer[method] = async (request) => {
      const decision = await client[method](request);
      for (const { unit, allowed } of decision.allowed ? decision.limits : []) {
        const limit = request.limits.find((limit) => limit.unit === unit);
        if (!allowed || !request.costs[unit] || limit.per !== "3600000ms") continue;
        buckets.set(unit, { request: { ...request, ttl_ms: undefined, limits: [limit] }, age: 0 });
      }
      return decision;
    };
  }
  const store = new (tollgateStore({ client: observer, name }))({
    exponentialBackoff: false,
    max: 1,
    timeWindow: 3_600_000,
    ...options,
  });
  return {
    hit: () =>
      new Promise((resolve, reject) =>
        store.incr("ann", (error, count) => (error ? reject(error) : resolve(count)), 3_600_000, 1),
      ),
    pause: () => inTurn([...buckets.values()], (bucket) => ++bucket.age === 2 && client.reset(bucket.request)),
  };
}

test("continueExceeding holds a key with any number of denials, until a window passes without a hit", async () => {
  const { hit, pause } = pacedStore("heavy", { continueExceeding: true });
  await inTurn(Array(105), hit);
  for (let round = 0; round < 4; round++) {
    await pause();
    assert.ok((await hit()).current > 100);
  }
  await inTurn(Array(2), pause);
  assert.deepEqual(await inTurn(Array(3), async () => (await hit()).current), [1, 2, 3]);
});

test("the denials of a key that keeps exceeding outlast their window", async (t) => {
  const { hit, pause } = pacedStore("paced", { exponentialBackoff: true });
  const reserve = t.mock.method(client, "reserve");
  const counts = await inTurn(Array(5), () => pause().then(hit));
  const buckets = reserve.mock.calls.flatMap((call) => call.arguments[0].limits);
  assert.deepEqual(
    counts.slice(1).map(({ current, ttl }) => [current, ttl / 3_600_000]),
    [
      [2, 1],
      [3, 2],
      [4, 4],
      [5, 8],
    ],
  );
  assert.equal(buckets.find(({ name }) => name === "excess").per, `${100 * 3_600_000}ms`);
});

test("as with the memory store: version 9", async () => {
  // The wrapper hides that this version asks for Fastify 4.
  const plugin = Object.assign(async (app, options) => rateLimit9(app, options), {
    [Symbol.for("skip-override")]: true,
  });
  const routes = (app) => app.get("/own", own({ max: 1 }), ok);
  const paths = [...hits(5), ...hits(2, "/own")];
  for (const [index, options] of [
    { max: 2 },
    { max: () => 2 },
    { max: 2, ban: 2 },
    { max: () => 2, ban: 1 },
  ].entries()) {
    const store = tollgateStore({ client, name: `version 9 ${index}` });
    const actual = await observe({ ...options, store }, routes, paths, plugin);
    assert.deepEqual(actual, await observe(options, routes, paths, plugin));
    assert.equal(actual[2].status, 429);
  }
});

scenario("a max that equals ban", { max: () => 1, ban: 1 }, hits(3), [200, 429, 403]);

test("a version before 9 is an error", async () => {
  const errors = [];
  const Store = tollgateStore({ client, name: "version 8", onError: (error) => errors.push(error.message) });
  assert.ok(await new Promise((resolve) => new Store({ max: 1, timeWindow: 1000 }).incr("ann", resolve, 1)));
  assert.match(errors[0], /9 or later/);
});
