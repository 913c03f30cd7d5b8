// Measures this process's CPU time for one `consume` of rate-limiter-flexible, on Tollgate and on Redis with ioredis.
// It needs a node at TOLLGATE_URL and a Redis at REDIS_URL, by default on their local ports.

import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { RateLimiterTollgate } from "tollgate/flexible";

const ROUNDS = 7;
const CALLS = 10_000;
const redis = new Redis(process.env.REDIS_URL ?? "redis://127.0.0.1:6379");
const options = { keyPrefix: "bench", points: 1e9, duration: 60 };
const limiters = [new RateLimiterRedis({ ...options, storeClient: redis }), new RateLimiterTollgate(options)];

/** Returns the microseconds of user and system time for each call. */
async function measure(limiter, callers) {
  const start = process.cpuUsage();
  let sent = 0;
  const caller = async () => {
    while (sent < CALLS) await limiter.consume(`user-${sent++ % 1000}`);
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const { user, system } = process.cpuUsage(start);
  return (user + system) / CALLS;
}

console.log("| Calls in flight | ioredis | Tollgate | Ratio |\n| --- | --- | --- | --- |");
for (const callers of [1, 8, 64]) {
  // The stores take turns, so that a busy machine affects both. The median skips the rounds that warm up the compiler.
  const rounds = limiters.map(() => []);
  for (let round = 0; round < ROUNDS; round++) {
    for (const [index, limiter] of limiters.entries()) {
      rounds[index].push(await measure(limiter, callers));
    }
  }
  const [theirs, ours] = rounds.map((times) => times.sort((left, right) => left - right)[ROUNDS >> 1]);
  console.log(`| ${callers} | ${theirs.toFixed(0)} µs | ${ours.toFixed(0)} µs | ${(ours / theirs).toFixed(1)} |`);
}
redis.disconnect();
