// Limits requests with ioredis or node-redis, through Sentinel. See ../sentinel.rs.

const { createInterface } = require("node:readline");
const Redis = require("ioredis");
const { createSentinel } = require("redis");

const [library, limit, password, ...addresses] = process.argv.slice(2);
const sentinels = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));

async function main() {
  const client =
    library === "ioredis"
      ? new Redis({ name: "shop", sentinels, password, failoverDetector: true })
      : createSentinel({ name: "shop", sentinelRootNodes: sentinels, nodeClientOptions: { password } });
  client.on("error", () => {});
  if (library === "node-redis") await client.connect();

  for await (const _ of createInterface({ input: process.stdin })) {
    const decide = (count) => (count <= Number(limit) ? "allowed" : "denied");
    console.log(await client.incr("ann").then(decide, String));
  }
  process.exit();
}

main();
