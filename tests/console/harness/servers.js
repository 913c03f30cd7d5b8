// The processes and temporary files of one test.

import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Node } from "./node.js";
import { Program } from "./program.js";

/** @typedef {Record<string, any>} Config The contents of a configuration file. */

/** Few shards start quickly, and a long deadline avoids 503 on a busy machine. */
const CLUSTER = { shards: 4, deadline: "5s" };

export class Servers {
  #folder = mkdtempSync(join(tmpdir(), "console-"));
  /** @type {{program?: Program}[]} */
  #started = [];

  /** @param {Config} config */
  node(config = {}) {
    const node = this.#add(["serve", "--config", "tollgate.yaml"]);
    const text = JSON.stringify({ ...config, cluster: { ...CLUSTER, ...config.cluster } });
    writeFileSync(join(node.folder, "tollgate.yaml"), text, { mode: 0o600 });
    return node.start();
  }

  /** Starts nodes with the IDs 1 to `size`. @param {Config} config */
  async cluster(config = {}, size = 3) {
    const ports = await freePorts(size);
    const nodes = Object.fromEntries(ports.map((port, index) => [index + 1, `127.0.0.1:${port}`]));
    return Promise.all(
      ports.map((_, index) => this.node({ ...config, cluster: { ...config.cluster, node: index + 1, nodes } })),
    );
  }

  demo() {
    return this.#add(["demo"]).start();
  }

  /** Starts the example provider, and returns its base URL. */
  async provider() {
    const program = new Program(["example-provider", "--address", "127.0.0.1:0"], this.#folder);
    this.#started.push({ program });
    return `${await program.url()}/v1`;
  }

  logs() {
    return this.#started.map(({ program }) => program?.log).join("\n---\n");
  }

  async stop() {
    await Promise.all(this.#started.map(({ program }) => program?.kill()));
    rmSync(this.#folder, { recursive: true, force: true });
  }

  /** @param {string[]} args */
  #add(args) {
    const node = new Node(args, mkdtempSync(join(this.#folder, "node-")));
    this.#started.push(node);
    return node;
  }
}

/** @param {number} count */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => /** @type {import("node:net").AddressInfo} */ (server.address()).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}
