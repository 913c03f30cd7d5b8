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
  const server = application.listen(0, "127.0.0.1");
  await once(server, "listening");

  const get = (route) => async (user) => {
    const { status, headers } = await fetch(`http://127.0.0.1:${server.address().port}/${route}/${user}`);
    return [status, headers.get("x-ratelimit-remaining"), hours(headers.get("retry-after"))];
  };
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
  "rate-limiter-flexible/ioredis": () => rateLimiterFlexible({ storeClient: ioredis(), keyPrefix: "ioredis" }),
  "rate-limiter-flexible/node-redis": async () =>
    rateLimiterFlexible({ storeClient: await nodeRedis(), useRedisPackage: true, keyPrefix: "node-redis" }),
};

async function main() {
  const loaded = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const [library, operation, user] = line.split(" ");
    loaded[library] ??= await LIBRARIES[library]();
    const response = await loaded[library][operation](user).catch((error) => [500, error.message]);
    console.log(response.join(" "));
  }
  process.exit();
}

main();
