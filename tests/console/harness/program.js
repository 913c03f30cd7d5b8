// A child process of the binary under test.

import { spawn } from "node:child_process";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";

export const REPOSITORY = fileURLToPath(new URL("../../..", import.meta.url));
export const BINARY = resolve(REPOSITORY, process.env.TOLLGATE_BIN ?? "target/debug/tollgate");

/** The environment without `TOLLGATE_*`, which a node reads as configuration, and without proxies. */
export const ENVIRONMENT = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^TOLLGATE_|_proxy$/i.test(name)),
);

/** Characters of output that are retained for a failure report. */
const MAX_LOG = 20_000;

/** @type {Set<Program>} */
const running = new Set();
process.on("exit", () => running.forEach((program) => program.signal("SIGKILL")));

export class Program {
  log = "";
  #child;
  #exited;

  /** @param {string[]} args @param {string} folder The working and temporary directory. */
  constructor(args, folder) {
    const child = spawn(BINARY, args, { cwd: folder, env: { ...ENVIRONMENT, TMPDIR: folder } });
    const record = (/** @type {unknown} */ text) => (this.log = (this.log + text).slice(-MAX_LOG));
    child.on("error", record);
    child.stdout.on("data", record);
    child.stderr.on("data", record);
    running.add(this);
    this.#child = child;
    this.#exited = new Promise((done) => child.on("close", done)).then(() => running.delete(this));
  }

  /** Waits for the first address that the program prints. @returns {Promise<string>} */
  url() {
    return new Promise((found, failed) => {
      let output = "";
      this.#child.stdout.on("data", (text) => {
        const match = /http:\/\/127\.0\.0\.1:\d+(?=\D)/.exec((output += text));
        if (match) found(match[0]);
      });
      this.#exited.then(() => failed(new Error(`${this.#child.spawnargs.join(" ")} exited:\n${this.log}`)));
    });
  }

  /** @param {NodeJS.Signals} signal */
  signal(signal) {
    this.#child.kill(signal);
  }

  async kill() {
    this.signal("SIGKILL");
    await this.#exited;
  }
}
