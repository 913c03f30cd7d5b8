// Child processes that end with the test file.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const PACKAGE = fileURLToPath(new URL("../..", import.meta.url));
export const BINARY = resolve(process.env.TOLLGATE_BIN ?? `${PACKAGE}/../../target/debug/tollgate`);

// Nodes and clients read their settings from these variables.
for (const name of Object.keys(process.env)) {
  if (name.startsWith("TOLLGATE_")) delete process.env[name];
}

const root = mkdtempSync(join(tmpdir(), "tollgate-npm-"));
const running = new Set();
process.on("exit", () => {
  for (const program of running) program.child.kill("SIGKILL");
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
after(() => Promise.all([...running].map((program) => program.kill())));

export const newFolder = () => mkdtempSync(join(root, "t"));

/** The options of a child process. Without the test runner's variable, a child prints as usual. */
function withEnvironment({ env, ...options }) {
  const { NODE_TEST_CONTEXT: _context, ...inherited } = process.env;
  return { ...options, env: { ...inherited, ...env } };
}

/** Runs a program to its end, and returns its output. */
export async function run(command, args, options = {}) {
  try {
    return (await promisify(execFile)(command, args, withEnvironment(options))).stdout;
  } catch (error) {
    throw new Error(`${error.message}\n${error.stdout}`);
  }
}

/** Starts a program that runs until it is killed. */
export function start(command, args, options = {}) {
  const child = spawn(command, args, withEnvironment(options));
  const closed = once(child, "close").finally(() => running.delete(program));
  const program = {
    child,
    closed,
    log: "",
    async kill() {
      child.kill("SIGKILL");
      await closed;
    },
  };
  running.add(program);

  child.stderr.on("data", (text) => {
    program.log += text;
  });
  return program;
}

/** Starts a server, and returns it with the first URL that it prints. */
export async function serve(command, args, options) {
  const program = start(command, args, options);
  const { child, closed } = program;
  program.url = await new Promise((resolve, reject) => {
    let output = "";
    child.stdout.on("data", (text) => {
      output += text;
      const [url] = /http:\/\/127\.0\.0\.1:\d+(?=\D)/.exec(output) ?? [];
      if (url) resolve(url);
    });
    closed.then(() => reject(new Error(`${command} exited:\n${output}${program.log}`)), reject);
  });
  return program;
}
