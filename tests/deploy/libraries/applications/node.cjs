// An application with the limiters from npm. `../application.rs` describes its arguments, requests and responses.

const { once } = require("node:events");
const { createInterface } = require("node:readline");
const Redis = require("ioredis");

const url = process.argv[2];
const limit = Number(process.argv[3]);
const HOUR_MS = 3_600_000;

const hours = (seconds) => `${Math.round(seconds / 3600)}h`;
const ioredis = () => new Redis(url).on("error", console.error);
const nodeRedis = () => require("redis").createClient({ url }).on("error", console.error).connect();

/** Returns a function that makes the operation for a route of a listening server. */
const requests = (server) => (route) => async (user) => {
  const { status, headers } = await fetch(`http://127.0.0.1:${server.address().port}/${route}/${user}`);
  return [status, headers.get("x-ratelimit-remaining"), hours(headers.get("retry-after"))];
};

async function listen(application) {
  const server = application.listen(0, "127.0.0.1");
  await once(server, "listening");
  return requests(server);
}

async function expressRateLimit() {
  const { rateLimit } = require("express-rate-limit");
  const { RedisStore } = require("rate-limit-redis");
  const client = ioredis();
  const limiter = (prefix, options) => {
    const store = new RedisStore({ prefix, sendCommand: (...words) => client.call(...words) });
    return rateLimit({ store, keyGenerator: (request) => request.params.user, ...options });
  };
  const hourly = limiter("hourly:", { limit, windowMs: HOUR_MS });
  const refunding = limiter("hourly:", { limit, windowMs: HOUR_MS, skipSuccessfulRequests: true });

  const application = require("express")().set("env", "test");
  application.get("/hit/:user", hourly, (_, response) => response.end());
  application.get("/refunded/:user", refunding, (_, response) => response.end());
  application.get("/brief/:user", limiter("brief:", { limit: 1, windowMs: 1000 }), (_, response) => response.end());
  const get = await listen(application);
  return {
    hit: get("hit"),
    brief: get("brief"),
    refunded: get("refunded"),
    read: async (user) => ["ok", (await hourly.getKey(user)).totalHits],
    reset: async (user) => ["ok", await hourly.resetKey(user)],
  };
}

async function fastifyRateLimit() {
  const application = require("fastify")();
  const keyGenerator = (request) => request.params.user;
  await application.register(require("@fastify/rate-limit"), { redis: ioredis(), keyGenerator, timeWindow: HOUR_MS });

  const routes = {
    hit: { max: limit },
    brief: { max: 1, timeWindow: 1000 },
    strict: { max: 1, ban: 1, continueExceeding: true },
    backoff: { max: 1, exponentialBackoff: true },
  };
  const manual = application.createRateLimit({ max: limit });
  const call = (options) => async (user) => {
    const { remaining, ttlInSeconds } = await manual({ params: { user }, routeOptions: { config: {} } }, options);
    return ["ok", remaining, hours(ttlInSeconds)];
  };
  const operations = { charge: call({}), read: call({ increment: false }), refund: call({ refund: true }) };
  for (const [route, rateLimit] of Object.entries(routes)) {
    application.get(`/${route}/:user`, { config: { rateLimit } }, async () => "");
    operations[route] = async (user) => {
      const { statusCode, headers } = await application.inject(`/${route}/${user}`);
      return [statusCode, headers["x-ratelimit-remaining"], hours(headers["x-ratelimit-reset"])];
    };
  }
  return operations;
}

async function honoRateLimiter() {
  const { Hono } = require("hono");
  const { rateLimiter, RedisStore } = require("hono-rate-limiter");
  const redis = ioredis();
  // The store expects the method names of Upstash's client.
  const client = {
    scriptLoad: (script) => redis.script("LOAD", script),
    evalsha: (digest, keys, values) => redis.evalsha(digest, keys.length, ...keys, ...values),
    decr: (key) => redis.decr(key),
    del: (key) => redis.del(key),
  };
  const store = new RedisStore({ client, prefix: "hono:hourly:" });
  const routes = {
    hit: { store, limit, windowMs: HOUR_MS },
    refunded: { store, limit, windowMs: HOUR_MS, skipSuccessfulRequests: true },
    brief: { store: new RedisStore({ client, prefix: "hono:brief:" }), limit: 1, windowMs: 1000 },
  };

  const application = new Hono();
  const keyGenerator = (context) => context.req.param("user");
  const operations = {
    read: async (user) => ["ok", (await store.get(user)).totalHits],
    reset: async (user) => ["ok", await store.resetKey(user)],
  };
  for (const [route, options] of Object.entries(routes)) {
    application.get(`/${route}/:user`, rateLimiter({ keyGenerator, ...options }), (context) => context.text(""));
    operations[route] = async (user) => {
      const { status, headers } = await application.request(`/${route}/${user}`);
      return [status, headers.get("ratelimit-remaining"), hours(headers.get("retry-after"))];
    };
  }
  return operations;
}

/** Serves each route through its middleware. */
async function koa(routes) {
  const application = new (require("koa"))().use((context) => {
    const [, route, user] = context.path.split("/");
    context.state.id = user;
    return routes[route](context, () => Object.assign(context, { status: 200 }));
  });
  const get = await listen(application);
  return Object.fromEntries(Object.keys(routes).map((route) => [route, get(route)]));
}

function koa2Ratelimit() {
  const { RateLimit, Stores } = require("koa2-ratelimit");
  const store = new Stores.Redis({ url });
  const hourly = { store, prefixKey: "koa:hourly", max: limit, interval: HOUR_MS };
  return koa({
    hit: RateLimit.middleware(hourly),
    double: RateLimit.middleware({ ...hourly, weight: () => 2 }),
    brief: RateLimit.middleware({ store, prefixKey: "koa:brief", max: 1, interval: 1000 }),
  });
}

async function nestThrottler() {
  const { Controller, Get, Module } = require("@nestjs/common");
  const { APP_GUARD, NestFactory } = require("@nestjs/core");
  const { Throttle, ThrottlerGuard, ThrottlerModule } = require("@nestjs/throttler");
  const { ThrottlerStorageRedisService } = require("@nest-lab/throttler-storage-redis");

  // JavaScript has no syntax for these decorators.
  class Routes {
    hit() {}
    brief() {}
  }
  const decorate = (route, decorator) =>
    decorator(Routes.prototype, route, Object.getOwnPropertyDescriptor(Routes.prototype, route));
  decorate("hit", Get("hit/:user"));
  decorate("brief", Get("brief/:user"));
  // A block that outlasts its window would be renewed by the requests that wait for its end.
  decorate("brief", Throttle({ default: { limit: 1, ttl: 1000, blockDuration: 1 } }));
  Controller()(Routes);

  class Application {}
  const throttler = ThrottlerModule.forRoot({
    throttlers: [{ limit, ttl: HOUR_MS }],
    getTracker: (request) => request.params.user,
    storage: new ThrottlerStorageRedisService(ioredis()),
  });
  const providers = [{ provide: APP_GUARD, useClass: ThrottlerGuard }];
  Module({ imports: [throttler], controllers: [Routes], providers })(Application);

  const application = await NestFactory.create(Application, { logger: false });
  const get = requests(await application.listen(0, "127.0.0.1"));
  return { hit: get("hit"), brief: get("brief") };
}

function rateLimiterFlexible(options) {
  const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
  const limiter = (name, points, duration) =>
    new RateLimiterRedis({ ...options, keyPrefix: `${options.keyPrefix}:${name}`, points, duration });
  const [hourly, brief, lifetime] = [limiter("hourly", limit, 3600), limiter("brief", 1, 1), limiter("lifetime", 1, 0)];

  const describe = (status) => (result) => {
    if (result instanceof Error) throw result;
    if (!(result instanceof RateLimiterRes)) return [status, result];
    return [status, result.consumedPoints, result.isFirstInDuration, hours(result.msBeforeNext / 1000)];
  };
  const consume = (limiter) => (user) => limiter.consume(user).then(describe(200), describe(429));
  return {
    hit: consume(hourly),
    brief: consume(brief),
    lifetime: consume(lifetime),
    read: (user) => hourly.get(user).then(describe("ok")),
    reset: (user) => hourly.delete(user).then(describe("ok")),
    refund: (user) => hourly.reward(user).then(describe("ok")),
    ban: (user) => hourly.block(user, 7200).then(describe("ok")),
  };
}

const LIBRARIES = {
  "express-rate-limit": expressRateLimit,
  "@fastify/rate-limit": fastifyRateLimit,
  "hono-rate-limiter": honoRateLimiter,
  "koa2-ratelimit": koa2Ratelimit,
  "koa-ratelimit": () => koa({ hit: require("koa-ratelimit")({ db: ioredis(), max: limit }) }),
  "@nestjs/throttler": nestThrottler,
  "rate-limiter-flexible/ioredis": () => rateLimiterFlexible({ storeClient: ioredis(), keyPrefix: "ioredis" }),
  "rate-limiter-flexible/node-redis": async () =>
    rateLimiterFlexible({ storeClient: await nodeRedis(), useRedisPackage: true, keyPrefix: "node-redis" }),
};

async function main() {
  // koa2-ratelimit logs its connection errors to the standard output, which carries the responses.
  console.log = console.error;
  const loaded = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const [library, operation, user] = line.split(" ");
    loaded[library] ??= await LIBRARIES[library]();
    const response = await loaded[library][operation](user).catch((error) => [500, error.message]);
    process.stdout.write(`${response.join(" ")}\n`);
  }
  process.exit();
}

main();
