// A running node, as seen by its HTTP API and the command line.

import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { expect } from "@playwright/test";
import { BINARY, ENVIRONMENT, Program } from "./program.js";

/** Attempts of a call that gets 503, as it does during an election. */
const ATTEMPTS = 150;
const BACKOFF_MS = 200;

export class Node {
  url = "";
  /** The admin token that the methods send. It is empty until `secure` is called. */
  admin = "";
  /** @type {Program | undefined} */
  program;
  #args;

  /** @param {string[]} args @param {string} folder */
  constructor(args, folder) {
    this.#args = args;
    this.folder = folder;
  }

  /** Starts the process and waits until it is ready. After `kill`, it uses the same address and data. */
  async start() {
    const address = this.url ? new URL(this.url).host : "127.0.0.1:0";
    this.program = new Program([...this.#args, "--http", address], this.folder);
    this.url = await this.program.url();
    await expect(() => this.get("/ready")).toPass({ intervals: [BACKOFF_MS], timeout: 90_000 });
    return this;
  }

  async kill() {
    await this.program?.kill();
  }

  /**
   * Sends one request, and returns any response. A string body is sent unchanged, any other as JSON.
   * @param {string} method @param {string} path @param {unknown} [body]
   * @returns {Promise<{status: number, headers: Headers, body: any}>}
   */
  async request(method, path, body, token = this.admin) {
    const response = await fetch(this.url + path, {
      method,
      headers: { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) },
      body: typeof body === "string" ? body : JSON.stringify(body),
    });
    const { status, headers } = response;
    const text = await response.text();
    const isJson = text !== "" && /[/+]json\b/.test(headers.get("content-type") ?? "");
    return { status, headers, body: isJson ? JSON.parse(text) : text };
  }

  /**
   * Returns the body of a successful response. Retries 503, and throws for other errors.
   * @param {string} method @param {string} path @param {unknown} [body]
   */
  async call(method, path, body, token = this.admin) {
    for (let attempt = 1; ; attempt++) {
      const response = await this.request(method, path, body, token);
      if (response.status < 300) return response.body;
      if (response.status !== 503 || attempt === ATTEMPTS) {
        throw new Error(`${method} ${path}: ${response.status} ${JSON.stringify(response.body)}`);
      }
      await sleep(BACKOFF_MS);
    }
  }

  /** @param {string} path */
  get(path) {
    return this.call("GET", path);
  }

  /** Runs `tollgate` against this node, and returns its output. @param {string[]} args */
  cli(...args) {
    return this.#run(BINARY, args);
  }

  /** Runs a command line as the console shows it, and returns its output. @param {string} command */
  shell(command) {
    return this.#run("sh", ["-ec", `tollgate() { "$0" "$@"; }\n${command}`, BINARY]);
  }

  /** Ends anonymous access by creating an admin token, and returns the token. */
  async secure() {
    this.admin ||= await this.cli("tokens", "create", "--name", "admin", "--scope", "admin");
    return this.admin;
  }

  /**
   * Secures the node and creates another token.
   * @param {{name?: string, scopes: string[], prefix?: string, labels?: Record<string, string>}} token
   */
  async token({ scopes, name = scopes.join("-"), prefix, labels = {} }) {
    await this.secure();
    return this.cli(
      "tokens",
      "create",
      `--name=${name}`,
      ...scopes.map((scope) => `--scope=${scope}`),
      ...(prefix ? [`--prefix=${prefix}`] : []),
      ...Object.entries(labels).map(([label, value]) => `--label=${label}=${value}`),
    );
  }

  /** @param {string} program @param {string[]} args */
  async #run(program, args) {
    const env = { ...ENVIRONMENT, TOLLGATE_URL: this.url, ...(this.admin && { TOLLGATE_TOKEN: this.admin }) };
    const running = promisify(execFile)(program, args, { cwd: this.folder, env, maxBuffer: 64 << 20 });
    running.child.stdin?.end();
    return (await running).stdout.trim();
  }
}
