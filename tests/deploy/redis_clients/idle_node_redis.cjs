// Stays idle for longer than the timeout of the node at the URL in the first argument. node-redis reports a closed
// connection as an `error` event, which ends a process that has no listener for it.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { connect } = require("node:net");
const { createClient } = require("redis");

async function main(url) {
  const client = await createClient({ url, socket: { connectTimeout: 60_000 } }).connect();
  const id = await client.clientId();

  // The node closes a connection without a token at its idle timeout.
  const { hostname, port } = new URL(url);
  for (let timeouts = 0; timeouts < 2; timeouts++) {
    await once(connect(port, hostname).resume(), "close");
  }

  assert.equal(await client.clientId(), id);
  await client.close();
}

main(process.argv[2]);
