import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  BurstyRateLimiter,
  RateLimiterMemory,
  RateLimiterQueue,
  RateLimiterRes,
  RateLimiterUnion,
  RLWrapperBlackAndWhite,
} from "rate-limiter-flexible";
import { UsageError } from "tollgate";
import { RateLimiterTollgate } from "tollgate/flexible";
import { inTurn, until } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";

const { client } = await startNode();
const HOUR = 3600;
const tollgate = (keyPrefix, options) =>
  new RateLimiterTollgate({ storeClient: client, keyPrefix, points: 2, duration: HOUR, ...options });

/** Describes a result without its exact times. */
function describe(result) {
  if (result instanceof Error) throw result;
  if (result instanceof RateLimiterRes) {
    const { consumedPoints, remainingPoints, msBeforeNext, isFirstInDuration } = result;
    const hours = msBeforeNext === -1 ? "forever" : Math.round(msBeforeNext / 1000 / HOUR);
    return { consumedPoints, remainingPoints, hours, isFirst: remainingPoints > 0 && isFirstInDuration };
  }
  return result && typeof result === "object" ? Object.values(result).map(describe) : result;
}

/** Each word of `script` calls a method for one key, as in `consume:2`. `expected` has `+` for resolved, `-` for rejected. */
function scenario(name, options, script, expected, build = (create) => create(options)) {
  const observe = (create) => {
    const limiter = build(create);
    return inTurn(script.split(" "), (word) => {
      const [method, ...numbers] = word.split(":");
      const call = method === "sleep" ? sleep(Number(numbers[0])) : limiter[method]("ann", ...numbers.map(Number));
      return call.then(
        (result) => ["+", describe(result)],
        (result) => ["-", describe(result)],
      );
    });
  };

  test(`as with the memory store: ${name}`, async () => {
    const actual = await observe((options) => tollgate(name, options));
    assert.deepEqual(
      actual,
      await observe((options) => new RateLimiterMemory({ points: 2, duration: HOUR, ...options })),
    );
    assert.equal(actual.map(([sign]) => sign).join(""), expected);
  });
}

scenario("consume and get", {}, "get consume get consume consume consume get", "++++--+");
scenario("several points", { points: 5 }, "consume:3 consume:3 consume get", "+--+");
scenario("more points than the limit", { points: 5 }, "consume:9 consume get", "--+");
scenario("no points", { points: 0 }, "consume consume", "--");
scenario("no duration", { duration: 0 }, "consume consume consume get", "++-+");
scenario("delete", {}, "delete consume:2 consume delete get consume", "++-+++");
scenario("penalty", { points: 5 }, "penalty:2 consume penalty:4 consume", "+++-");
scenario("reward", { points: 5 }, "consume:3 consume:2 reward:3 consume:3 consume reward:2 consume", "++++-++");
scenario("set", { points: 5 }, `consume set:4:${HOUR} get consume consume`, "++++-");
scenario("block", {}, "block:7200 consume delete consume block:36000 get block:7200 get", "+-++++++");
scenario("set above the limit", {}, "set:9:7200 get consume", "++-");
scenario("a permanent block", {}, "block:0 get consume delete consume", "++-++");
scenario("a block ends, and the key starts afresh", {}, "consume:2 block:0.3 sleep:400 consume:2", "++++");
scenario("blockDuration", { blockDuration: 5 * HOUR }, "consume:2 consume consume get delete consume", "+--+++");
scenario(
  "a block after delete",
  { blockDuration: 5 * HOUR },
  "consume:2 consume delete consume:2 consume get",
  "+-++-+",
);
scenario("a block after set", { blockDuration: 5 * HOUR }, `consume:2 consume set:2:${HOUR} consume get`, "+-+-+");
scenario(
  "a block after a shorter one",
  { blockDuration: 5 * HOUR },
  "consume:3 block:0.05 sleep:200 consume:2 consume get",
  "-+++-+",
);
scenario("a large first hit starts a new count", {}, "consume:3 block:0.05 sleep:200 consume:3", "-++-");
scenario(
  "a penalty above the limit starts no block",
  { blockDuration: 5 * HOUR },
  "penalty:3 consume get reward:2 consume get",
  "+-++-+",
);
scenario("a short blockDuration", { blockDuration: 0.3 }, "consume:2 consume sleep:400 consume:2 consume", "+-++-");
scenario(
  "RateLimiterUnion",
  {},
  "consume consume consume",
  "+--",
  (create) => new RateLimiterUnion(create({ keyPrefix: "one", points: 1 }), create({ keyPrefix: "two" })),
);
scenario(
  "BurstyRateLimiter",
  {},
  "consume consume consume consume",
  "+++-",
  (create) => new BurstyRateLimiter(create({ points: 1 }), create({ points: 2 })),
);
scenario(
  "RLWrapperBlackAndWhite",
  {},
  "consume consume consume",
  "++-",
  (create) => new RLWrapperBlackAndWhite({ limiter: create({}), whiteList: ["root"] }),
);

test("a block denies in every process, and concurrent denials start one block", async () => {
  const limiters = Array.from({ length: 4 }, () => tollgate("shared", { blockDuration: 5 * HOUR }));
  const results = await Promise.allSettled(
    Array.from({ length: 40 }, (_, index) => limiters[index % 4].consume("ann")),
  );
  assert.equal(results.filter(({ status }) => status === "fulfilled").length, 2);
  assert.equal(describe(await limiters[0].get("ann")).hours, 5);

  await limiters[0].block("bob", 2 * HOUR);
  await assert.rejects(limiters[1].consume("bob"), (result) => describe(result).hours === 2);
});

test("blockOnConsumed and inMemoryBlockOnConsumed count denied points", async () => {
  for (const options of [
    { blockDuration: 5 * HOUR, blockOnConsumed: 4 },
    { inMemoryBlockDuration: 5 * HOUR, inMemoryBlockOnConsumed: 4 },
  ]) {
    const limiter = tollgate(Object.keys(options)[1], options);
    const hours = await inTurn(
      Array(5),
      async () => describe(await limiter.consume("ann").catch((result) => result)).hours,
    );
    assert.deepEqual(hours, [1, 1, 1, 5, 5]);
  }
});

test("execEvenly delays every hit but the first", async (t) => {
  const limiter = tollgate("evenly", { points: 100_000, execEvenly: true, execEvenlyMinDelayMs: 111 });
  const timers = t.mock.method(globalThis, "setTimeout");
  await inTurn(Array(3), () => limiter.consume("ann"));
  const delays = timers.mock.calls
    .map((call) => call.arguments)
    .filter(([, , result]) => result instanceof RateLimiterRes);
  assert.deepEqual(
    delays.map(([, delayMs]) => delayMs),
    [222, 333],
  );
});

test("RateLimiterQueue waits for points", async () => {
  const queue = new RateLimiterQueue(tollgate("queue", { points: 1, duration: 0.2 }));
  assert.deepEqual(await Promise.all([1, 1, 1].map((tokens) => queue.removeTokens(tokens))), [0, 0, 0]);
});

test("what Tollgate cannot do is an error, which no insurance limiter hides", async () => {
  const insuranceLimiter = new RateLimiterMemory({ points: 2, duration: HOUR });
  const limiter = tollgate("errors", { insuranceLimiter, onError() {} });
  await tollgate("errors").consume("ann");
  for (const call of [
    () => limiter.reward("ann"),
    () => limiter.consume("ann", 0.5),
    () => limiter.consume("ann", 1, { customDuration: 5 }),
    () => limiter.set("ann", 1, 5),
  ]) {
    await assert.rejects(call, UsageError, String(call));
  }
  assert.equal((await limiter.get("ann")).consumedPoints, 1);

  for (const options of [
    { keyPrefix: undefined },
    { tableName: "t" },
    { storeClient: {} },
    { insuranceLimiter, fallback: "allow" },
  ]) {
    assert.throws(() => tollgate("errors", options), UsageError);
  }
});

test("hits between the calls of a penalty do not erase it", async () => {
  for (const points of [3, 100]) {
    const other = tollgate("raced", { points });
    const storeClient = Object.create(client);
    storeClient.reserve = async (request) => {
      await other.consume("ann").catch(() => {});
      return client.reserve(request);
    };
    await tollgate("raced", { points, storeClient }).penalty("ann", points);
    await assert.rejects(other.consume("ann"), RateLimiterRes);
  }
});

test("a reward stops at no hits, and fails if it would have to lift a block", async () => {
  const limiter = tollgate("rewards", { blockDuration: 5 * HOUR, onError() {} });
  assert.equal((await limiter.reward("ann")).consumedPoints, 0);
  await limiter.consume("ann");
  assert.equal((await limiter.reward("ann", 2)).consumedPoints, 0);

  await inTurn(Array(4), () => limiter.consume("ann").catch(() => {}));
  assert.equal((await limiter.reward("ann")).consumedPoints, 3);
  await assert.rejects(limiter.reward("ann", 2), /cannot lift a block/);
});

test("a hit waits for a delete or block that its caller did not await", async () => {
  const limiter = tollgate("unawaited");
  await limiter.consume("ann", 2);
  await Promise.all([limiter.delete("ann"), limiter.consume("ann")]);
  await Promise.all([limiter.block("ann", HOUR), assert.rejects(limiter.consume("ann"), RateLimiterRes)]);
});

test("an error shows that points are a string", async () => {
  await assert.rejects(tollgate("string", { onError() {} }).consume("ann", "2"), /not the string "2"/);
});

test("a block that ends during its own calls leaves no hit", async () => {
  const limiter = tollgate("brief");
  await limiter.block("ann", 0.001);
  await until(async () => (await limiter.get("ann"))?.remainingPoints !== 0);
  assert.equal((await limiter.consume("ann")).consumedPoints, 1);
});
