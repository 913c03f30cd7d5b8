import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import rateLimit from "@fastify/rate-limit";
import Fastify from "fastify";
import rateLimit9 from "fastify-rate-limit-9";
import { Client } from "tollgate";
import { tollgateStore } from "tollgate/fastify";
import { inTurn } from "./harness/network.js";
import { startNode, startRedis } from "./harness/nodes.js";

const [{ client, url }, redis] = await Promise.all([startNode(), startRedis()]);
const HOUR_MS = 3_600_000;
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
  [...hits(2, "/?key=ann"), ...hits(2, "/?key=root"), ...hits(2, "/?key=bob")],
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

scenario(
  "denied hits count against a later, higher max",
  { max: ({ query }) => Number(query.max) },
  [...hits(3, "/?max=1"), ...hits(2, "/?max=4")],
  [200, 429, 429, 200, 429],
);

/** Runs `run` with the plugin's options for a store, first on Tollgate and then on Redis. */
function onBothStores(name, expected, run) {
  test(`as with the Redis store: ${name}`, async () => {
    assert.deepEqual(await run((own = client) => ({ store: tollgateStore({ client: own, name }) })), expected);
    assert.deepEqual(await run(() => ({ redis, nameSpace: name })), expected);
  });
}

for (const [place, path] of Object.entries({ plugin: "/", route: "/own", "rateLimit() call": "/call" })) {
  const edits = [{ max: 1 }, { max: 2 }, { max: 2, timeWindow: "5 hours" }, { max: () => 3 }];
  onBothStores(
    `an edited max or timeWindow of a ${place} keeps the count`,
    ["200 0", "200 0", "429 1", "429 1"],
    (store) =>
      inTurn(edits, async (edit) => {
        const routes = (app) =>
          app.get("/own", own(edit), ok).get("/call", { ...own(false), preHandler: app.rateLimit(edit) }, ok);
        const [{ status, waitHours }] = await observe({ ...store(), ...edit }, routes, [path]);
        return `${status} ${waitHours}`;
      }),
  );
}

/** Sends bursts of hits under `exponentialBackoff`, and returns the hours left after each burst. */
async function backoffs(options, bursts) {
  const app = Fastify();
  await app.register(rateLimit, { global: false, max: 2, timeWindow: HOUR_MS, exponentialBackoff: true, ...options });
  const check = app.createRateLimit();
  app
    .get("/hit", async (request) => check(request))
    .get("/read", async (request) => check(request, { increment: false }));

  return inTurn(bursts, async (size) => {
    await Promise.all(hits(size, "/hit").map((path) => app.inject(path)));
    return Math.round((await app.inject("/read")).json().ttl / HOUR_MS);
  });
}

onBothStores("exponentialBackoff doubles the stored denial", [1, 1, 2, 4, 32], (store) =>
  backoffs(store(), [2, 1, 1, 1, 3]),
);

onBothStores("continueExceeding overrides exponentialBackoff", [1], (store) =>
  backoffs({ ...store(), continueExceeding: true }, [6]),
);

test("exponentialBackoff stops at 50 years", async () => {
  const store = tollgateStore({ client, name: "longest backoff", onError: assert.fail });
  assert.deepEqual(await backoffs({ store }, [30]), [50 * 365 * 24]);
});

onBothStores("each of the concurrent denials of several processes doubles the backoff", 128, async (store) => {
  const apps = await inTurn(Array(4), async () => {
    const options = { global: false, max: 0, timeWindow: HOUR_MS, exponentialBackoff: true };
    const app = await Fastify().register(rateLimit, { ...options, ...store(new Client({ url })) });
    const check = app.createRateLimit();
    return app.get("/", async (request) => check(request, { increment: !("read" in request.query) }));
  });
  await Promise.all([...apps, ...apps].map((app) => app.inject("/")));
  return Math.round((await apps[0].inject("/?read")).json().ttl / HOUR_MS);
});

test("a denial and its backoff are one operation", async (t) => {
  const sent = t.mock.method(client, "_count");
  const store = tollgateStore({ client, name: "one operation" });
  await observe({ store, max: 1, exponentialBackoff: true }, () => {}, hits(3));
  assert.equal(sent.mock.callCount(), 3);
});

test("with continueExceeding or exponentialBackoff, only a denied hit restarts the window", async () => {
  for (const option of ["continueExceeding", "exponentialBackoff", "neither"]) {
    const Store = tollgateStore({ client, name: option });
    const store = new Store({ max: 2, timeWindow: HOUR_MS, exponentialBackoff: false, [option]: true });
    const hit = promisify((callback) => store.incr("ann", callback, HOUR_MS, 2));
    const isRestarted = await inTurn(Array(3), async () => (await sleep(10).then(() => hit())).ttl === HOUR_MS);
    assert.deepEqual(isRestarted, [true, false, option !== "neither"], option);
  }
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
