import assert from "node:assert/strict";
import { test } from "node:test";
import fastifyRateLimit from "@fastify/rate-limit";
import express from "express";
import { rateLimit as expressRateLimit } from "express-rate-limit";
import Fastify from "fastify";
import { TollgateStore } from "tollgate/express";
import { tollgateStore } from "tollgate/fastify";
import { rateLimit } from "tollgate/fetch";
import { RateLimiterTollgate } from "tollgate/flexible";
import { inTurn, listen, visit } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const HOUR_MS = 3_600_000;

test("a node reports each limiter with its name, rate and keys", async (t) => {
  const { client, url } = await startNode();
  const keyGenerator = () => "ann";

  const app = express();
  for (const [name, limit] of Object.entries({ login: 1, "site search": 100 })) {
    const store = new TollgateStore({ client, name });
    app.get(`/${limit}`, expressRateLimit({ limit, windowMs: HOUR_MS, keyGenerator, store }), (_, out) => out.end());
  }
  const server = await listen(t, app);
  await inTurn([1, 1, 100], (limit) => visit(`${server.url}/${limit}`));

  const fastify = Fastify();
  const store = tollgateStore({ client, name: "shop" });
  await fastify.register(fastifyRateLimit, { max: 50, timeWindow: HOUR_MS, keyGenerator, store });
  fastify.get("/", async () => "").get("/users/:id", { config: { rateLimit: { max: 2 } } }, async () => "");
  await inTurn(["/", "/users/1", "/users/2", "/users/3"], (path) => fastify.inject(path));

  const pins = new RateLimiterTollgate({ storeClient: client, keyPrefix: "pin", points: 3, duration: 3600 });
  await pins.consume("ann");
  await pins.block("ann", 7200);
  await assert.rejects(pins.consume("ann"));

  await inTurn(["api", "pages"], (endpoint) => {
    const limit = rateLimit({ client, endpoint, limit: { rate: 4, per: "1h" }, identify: () => ({ key: "ann" }) });
    return limit(new Request(url), () => new Response());
  });

  const { limits } = JSON.parse((await visit(`${url}/v1/activity`)).text);
  const rows = limits.map(({ inline: { route, definition }, total }) => [
    route,
    `${definition.rate}/${definition.per}`,
    total.allowed,
    total.denied,
  ]);
  assert.deepEqual(rows.sort(), [
    ["GET /users/:id (shop)", "2/1h", 2, 1],
    ["api", "4/1h", 1, 0],
    ["login", "1/1h", 1, 1],
    ["pages", "4/1h", 1, 0],
    ["pin", "3/1h", 1, 1],
    ["shop", "50/1h", 1, 0],
    ["site search", "100/1h", 1, 0],
  ]);
  // rate-limiter-flexible puts its prefix into the key.
  for (const { inline, keys } of limits) {
    assert.deepEqual(keys[0].labels, { key: inline.route === "pin" ? "pin:ann" : "ann" });
  }
});
