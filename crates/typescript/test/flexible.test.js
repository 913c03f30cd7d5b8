import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  BurstyRateLimiter,
  RateLimiterMemory,
  RateLimiterQueue,
  RateLimiterRedis,
  RateLimiterRes,
  RateLimiterUnion,
  RLWrapperBlackAndWhite,
} from "rate-limiter-flexible";
import { UsageError } from "tollgate";
import { RateLimiterTollgate } from "tollgate/flexible";
import { inTurn } from "./harness/network.js";
import { startNode, startRedis } from "./harness/nodes.js";

const [{ client }, redis] = await Promise.all([startNode(), startRedis()]);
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
    let limiters = 0;
    const actual = await observe((options) => tollgate(`${name} ${limiters++}`, options));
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
scenario("a reward grants extra points", {}, "reward:2 get consume:4 consume", "+++-");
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
scenario("set with another duration", {}, "set:1:7200 get consume consume", "+++-");
scenario("a reward lifts a block", {}, "block:7200 reward:2 consume consume", "+++-");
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

test("an invalid call is an error, which no insurance limiter hides", async () => {
  const insuranceLimiter = new RateLimiterMemory({ points: 2, duration: HOUR });
  const limiter = tollgate("errors", { insuranceLimiter, onError() {} });
  const invalid = [limiter.consume("ann", 0.5), limiter.block("ann", -1)];
  const [valid] = await Promise.all([
    limiter.consume("ann"),
    ...invalid.map((call) => assert.rejects(call, UsageError)),
  ]);
  assert.equal(valid.consumedPoints, 1, "a call in the same batch is not affected");

  for (const options of [
    { keyPrefix: undefined },
    { tableName: "t" },
    { storeClient: {} },
    { insuranceLimiter, fallback: "allow" },
  ]) {
    assert.throws(() => tollgate("errors", options), UsageError);
  }
});

test("a hit waits for a delete, reward or block that its caller did not await", async () => {
  const limiter = tollgate("unawaited");
  await limiter.consume("ann", 2);
  await Promise.all([limiter.delete("ann"), limiter.consume("ann")]);
  await Promise.all([limiter.reward("ann", 9), limiter.consume("ann", 10)]);
  await Promise.all([limiter.block("ann", HOUR), assert.rejects(limiter.consume("ann"), RateLimiterRes)]);
});

/** Runs `observe` with a function that creates a limiter, first on Tollgate and then on Redis. */
function onBothStores(keyPrefix, expected, observe) {
  test(`as with the Redis store: ${keyPrefix}`, async () => {
    const onRedis = (options) => new RateLimiterRedis({ storeClient: redis, keyPrefix, ...options });
    assert.deepEqual(await observe((options) => tollgate(keyPrefix, { ...options, onError() {} })), expected);
    assert.deepEqual(await observe(onRedis), expected);
  });
}

/** Consumes a point, and returns whether it passed, the count and the hours left. */
async function outcome(limiter, key, points = 1) {
  const describeAs = (sign) => (result) => `${sign}${result.consumedPoints} ${describe(result).hours}`;
  return limiter.consume(key, points).then(describeAs("+"), describeAs("-"));
}

onBothStores("edited points or duration keep counts and blocks", ["+2 1", "-7 9", "+3 1", "-8 9"], async (create) => {
  const before = create({ points: 5, duration: HOUR });
  await Promise.all([before.consume("ann"), before.block("eve", 9 * HOUR)]);
  const edited = [create({ points: 4, duration: HOUR }), create({ points: 5, duration: 2 * HOUR })];
  return (await inTurn(edited, (limiter) => inTurn(["ann", "eve"], (key) => outcome(limiter, key)))).flat();
});

onBothStores("a count without an end gets the new duration", ["+2 1", "-3 1"], async (create) => {
  await create({ points: 2, duration: 0 }).consume("ann");
  return inTurn(Array(2), () => outcome(create({ points: 2, duration: HOUR }), "ann"));
});

onBothStores("a new duration loses no concurrent hit", 21, async (create) => {
  await create({ points: 50, duration: 0 }).consume("ann");
  const limiter = create({ points: 50, duration: HOUR });
  await Promise.all([1, 2].map((waitMs) => sleep(waitMs).then(() => inTurn(Array(10), () => limiter.consume("ann")))));
  return (await limiter.get("ann")).consumedPoints;
});

onBothStores("rewards and set go below 0", ["+-2 1", "+2 1", "-3 1", "+-4 2"], async (create) => {
  const limiter = create({ points: 2, duration: HOUR });
  await limiter.reward("ann", 3);
  await limiter.set("bob", -5, 2 * HOUR);
  return [...(await inTurn([1, 4, 1], (points) => outcome(limiter, "ann", points))), await outcome(limiter, "bob")];
});

onBothStores("points as a string", ["+2 1", "-4 1", true, true, true], async (create) => {
  const limiter = create({ points: 3, duration: HOUR });
  const fails = (points) => limiter.consume("bob", points).catch((error) => error instanceof Error);
  return [
    ...(await inTurn(["2", "2"], (points) => outcome(limiter, "ann", points))),
    ...(await inTurn(["", "-1", "1.5"], fails)),
  ];
});

onBothStores("a block of a century holds for decades", true, async (create) => {
  const limiter = create({ points: 2, duration: HOUR });
  const YEAR = 365 * 24 * HOUR;
  await limiter.block("ann", 100 * YEAR);
  return (await limiter.consume("ann").catch(denialOf)).msBeforeNext > 49 * YEAR * 1000;
});

onBothStores("customDuration", [2, 2], async (create) => {
  const limiter = create({ points: 2, duration: HOUR });
  const first = await limiter.consume("ann", 1, { customDuration: 2 * HOUR });
  return [first, await limiter.consume("ann")].map((result) => describe(result).hours);
});

onBothStores("a computed customDuration admits 2 of 6", 2, async (create) => {
  const consume = (index) => create({ points: 2, duration: HOUR }).consume("ann", 1, { customDuration: HOUR - index });
  const results = await Promise.allSettled([0, 1, 2, 3, 4, 5].map(consume));
  return results.filter(({ status }) => status === "fulfilled").length;
});

onBothStores("8 points after 3 of 10 are denied once", 1, async (create) => {
  const limiter = create({ points: 10, duration: 1 });
  // A busy machine can end the window before the second call, which then proves nothing.
  for (let key = 0; ; key++) {
    await limiter.consume(key, 3);
    await sleep(500);
    for (let denials = 0; denials <= 10; denials++) {
      const denial = await limiter.consume(key, 8).then(() => undefined, denialOf);
      if (denial === undefined && denials === 0) break;
      if (denial === undefined || denials === 10) return denials;
      // A timer can fire a millisecond early, and Redis keeps a key through its last millisecond.
      await sleep(denial.msBeforeNext + 5);
    }
  }
});

onBothStores("two workers that block after each denial admit 5 of 400", 5, async (create) => {
  const worker = (limiter) =>
    inTurn(Array(200), () =>
      limiter.consume("ann").then(
        () => true,
        (denial) => denialOf(denial) && limiter.block("ann", 60).then(() => false),
      ),
    );
  const passed = await Promise.all([0, 1].map(() => worker(create({ points: 5, duration: HOUR }))));
  return passed.flat().filter(Boolean).length;
});

function denialOf(rejection) {
  assert.ok(rejection instanceof RateLimiterRes, rejection);
  return rejection;
}
