// Real Tollgate nodes.

import { Client } from "tollgate";
import { freePort, inTurn, until, visit } from "./network.js";
import { BINARY, newFolder, run, serve } from "./programs.js";

/** A busy machine must not turn a slow decision into an outage. */
export const DEADLINE_MS = 60_000;

export async function startNode(flags = [], env = { TOLLGATE_CLUSTER__DEADLINE: "10s" }) {
  const node = await launch(flags, env);
  await until(async () => (await visit(`${node.url}/ready`)).status === 200);
  return node;
}

export async function startCluster() {
  const ports = await inTurn(Array(3), freePort);
  const members = ports.map((port, index) => `${index + 1}=127.0.0.1:${port}`).join(",");
  const env = { TOLLGATE_CLUSTER__QUORUM_TIMEOUT: "10s" };
  const nodes = await Promise.all([1, 2, 3].map((id) => startNode(["--node", `${id}`, "--nodes", members], env)));
  await nodes[0].command("cluster", "wait");
  return nodes;
}

async function launch(flags, env) {
  const cwd = newFolder();
  const args = ["serve", "--http", "127.0.0.1:0", "--data", "data", ...flags];
  const node = await serve(BINARY, args, { cwd, env: { XDG_STATE_HOME: cwd, ...env } });
  node.client = new Client({ url: node.url, deadlineMs: DEADLINE_MS });
  node.command = async (...words) => (await run(BINARY, [...words, "--url", "unix:data/admin.sock"], { cwd })).trim();
  return node;
}
