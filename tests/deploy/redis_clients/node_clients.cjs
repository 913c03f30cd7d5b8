// Calls the node at the URL in the first argument with node-redis and ioredis.
const assert = require("node:assert/strict");
const IoRedis = require("ioredis");
const { createClient } = require("redis");

async function check(key, send) {
  const increment = () => send(["INCREX", key, "UBOUND", "2", "EX", "9000", "ENX"]);
  assert.deepEqual(await Promise.all([increment(), increment(), increment()]), [[1, 1], [2, 1], [2, 0]]);
  assert.deepEqual((await send(["CL.THROTTLE", key, "15", "1", "9000"])).slice(0, 4), [0, 16, 15, -1]);
  assert.deepEqual((await send(["TG.ACQUIRE", "chat", "LABEL", "user", key])).slice(0, 3), [1, 9, 0]);
  assert.equal(await send(["EVAL", "return redis.call('incr', KEYS[1])", "1", `${key}:counter`]), 1);
  await assert.rejects(send(["ZADD", key, "1", "a"]), /has no sorted sets/);
}

async function checkKeys(key, client) {
  assert.deepEqual([await client.get(key), await client.exists(key)], ["2", 1]);
  assert.ok((await client.ttl(key)) > 8000);
  assert.deepEqual([await client.del(key), await client.get(key), await client.ttl(key)], [1, null, -2]);
}

async function main(url) {
  for (const RESP of [2, 3]) {
    const client = await createClient({ url, RESP, database: RESP, socket: { connectTimeout: 60_000 } }).connect();
    await check(`node-redis${RESP}`, (words) => client.sendCommand(words));
    await checkKeys(`node-redis${RESP}`, client);
    await client.close();
  }
  const client = new IoRedis(url);
  await check("ioredis", (words) => client.call(...words));
  await checkKeys("ioredis", client);
  await client.quit();
}

main(process.argv[2]);
