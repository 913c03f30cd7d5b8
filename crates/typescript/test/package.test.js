// The packed tarball, installed outside the checkout.

import assert from "node:assert/strict";
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { DEAD_URL } from "./harness/network.js";
import { startNode } from "./harness/nodes.js";
import { newFolder, PACKAGE, run } from "./harness/programs.js";
import { newProject } from "./harness/project.js";

const [node, { folder, write, add }] = await Promise.all([startNode(), newProject()]);
const execute = (...args) => run(process.execPath, args, { cwd: folder, env: { TOLLGATE_URL: node.url } });

test("it has the project's version, and brings no other package", () => {
  const { version } = JSON.parse(readFileSync(join(folder, "node_modules/tollgate/package.json"), "utf8"));
  assert.ok(readFileSync(join(PACKAGE, "../../Cargo.toml"), "utf8").includes(`\nversion = "${version}"\n`));
  assert.deepEqual(readdirSync(join(folder, "node_modules")), [".package-lock.json", "tollgate"]);
});

test("both builds work, and recognize each other's errors", async () => {
  add("rate-limiter-flexible");
  write(
    "both.cjs",
    `const load = async (get) => Object.assign({}, ...(await Promise.all(
      ["", "/express", "/fastify", "/fetch", "/flexible"].map((path) => get("tollgate" + path)))));
    (async () => {
      const builds = [await load(require), await load((name) => import(name))];
      for (const [own, other] of [builds, builds.toReversed()]) {
        const client = new own.Client({ deadlineMs: 60000 });
        const error = await client.acquire({ endpoint: "" }).catch((error) => error);
        const limiter = new other.RateLimiterTollgate({ storeClient: client, keyPrefix: "both", points: 5, duration: 3600 });
        const kinds = [other.RejectedError, other.TollgateError, other.UsageError].map((kind) => error instanceof kind);
        console.log(own.Client === other.Client, ...kinds, (await limiter.consume("ann")).remainingPoints);
      }
    })();`,
  );
  assert.equal(await execute("both.cjs"), "false true true false 4\nfalse true true false 3\n");
});

test("its types fit the libraries' in ESM and CommonJS", async () => {
  add("express-rate-limit", "fastify", "@fastify/rate-limit", "@types/node");
  const source = `
    import fastifyRateLimit from "@fastify/rate-limit";
    import { rateLimit } from "express-rate-limit";
    import Fastify from "fastify";
    import { RateLimiterUnion } from "rate-limiter-flexible";
    import { Client, type Decision, RejectedError, UnavailableError } from "tollgate";
    import { TollgateStore } from "tollgate/express";
    import { tollgateStore } from "tollgate/fastify";
    import { rateLimit as middleware } from "tollgate/fetch";
    import { RateLimiterTollgate } from "tollgate/flexible";

    const client = new Client({ token: process.env.TOKEN });
    rateLimit({ store: new TollgateStore({ client, name: "a" }) });
    Fastify().register(fastifyRateLimit, { store: tollgateStore({ client, name: "a" }) });
    new RateLimiterUnion(new RateLimiterTollgate({ keyPrefix: "a", points: 1, duration: 1, fallback: "allow" }));
    middleware({ endpoint: "a", identify: (request) => ({ user: request.headers.get("user") }) })(new Request(""), () => new Response());
    middleware({ endpoint: "a", identify: (_request, user: string) => ({ user }) })(new Request(""), () => new Response(), "ann");
    export const decision: Promise<Decision> = client.acquire({ endpoint: "a", limit: { rate: 1, per: "1s", lockout: ["1m"] } });
    export const detail = (error: unknown) =>
      error instanceof RejectedError ? error.problem.detail : error instanceof UnavailableError && error.maybeCharged;
    // @ts-expect-error
    client.acquire({ endpoint: "a", limit: { algorithm: "unknown" } });`;
  write("types.mts", source);
  write("types.cts", source);

  const compiler = join(PACKAGE, "node_modules/typescript/bin/tsc");
  const files = await execute(
    compiler,
    "--noEmit",
    "--strict",
    "--skipLibCheck",
    "--listFiles",
    "--module",
    "node16",
    "types.mts",
    "types.cts",
  );
  for (const build of ["esm", "cjs"]) assert.ok(files.includes(`node_modules/tollgate/dist/${build}/client.d.ts`));
});

test("it works with an old rate-limiter-flexible, and rejects the options that it lacks", async () => {
  const { folder: cwd, write } = await newProject();
  symlinkSync(join(PACKAGE, "node_modules/flexible-5"), join(cwd, "node_modules/rate-limiter-flexible"));
  write(
    "old.mjs",
    `import { RateLimiterMemory } from "rate-limiter-flexible";
    import { Client } from "tollgate";
    import { RateLimiterTollgate } from "tollgate/flexible";
    const options = { keyPrefix: "old", points: 2, duration: 3600, blockDuration: 7200, onError() {} };
    const create = (url, more, deadlineMs = 60000) =>
      new RateLimiterTollgate({ ...options, storeClient: new Client({ url, deadlineMs }), ...more });

    const limiter = create("${node.url}");
    await limiter.block("ann", 36000);
    await limiter.consume("ann", 9).catch((denial) => console.log(Math.round(denial.msBeforeNext / 3600000)));
    const insured = create("${DEAD_URL}", { insuranceLimiter: new RateLimiterMemory(options) }, 200);
    console.log((await insured.consume("ann", 2)).consumedPoints);
    try { create("${node.url}", { blockOnConsumed: 5 }); } catch (error) { console.log(error.name); }`,
  );
  assert.equal(await run(process.execPath, ["old.mjs"], { cwd }), "10\n2\nUsageError\n");
});

/** Copies the files that the package needs into a new checkout, which has no build. */
function newCheckout() {
  const checkout = newFolder();
  const filter = (path) => !/\/typescript\/(dist|node_modules)$/.test(path);
  for (const path of ["LICENSE", ".gitignore", "crates/typescript"]) {
    cpSync(join(PACKAGE, "../..", path), join(checkout, path), { recursive: true, filter });
  }
  return checkout;
}

test("npm pack builds the package", async () => {
  const cwd = join(newCheckout(), "crates/typescript");
  symlinkSync(join(PACKAGE, "node_modules"), join(cwd, "node_modules"));
  const [{ files }] = JSON.parse(await run("npm", ["pack", "--json", "--dry-run"], { cwd }));
  for (const wanted of ["dist/esm/express.js", "dist/cjs/index.d.ts"]) {
    assert.ok(files.some(({ path }) => path === wanted));
  }
});

test("it installs from a git URL", async () => {
  const [checkout, cwd] = [newCheckout(), newFolder()];
  const commit = ["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "Test"];
  for (const args of [["init"], ["add", "."], commit]) await run("git", args, { cwd: checkout });
  writeFileSync(join(cwd, "package.json"), '{ "private": true }');
  const clone = join(newFolder(), "tollgate");
  await run("git", ["clone", "--depth", "1", `file://${checkout}`, clone], { cwd });
  const tarball = await run("npm", ["pack", "--silent", join(clone, "crates/typescript")], { cwd });
  await run("npm", ["install", "--prefer-offline", "--no-audit", `./${tarball.trim()}`], { cwd });

  const program = `import("tollgate/express").then(async ({ TollgateStore }) => {
    const client = new (require("tollgate").Client)({ url: "${node.url}", deadlineMs: 60000 });
    const store = new TollgateStore({ client, name: "git" });
    store.init({ limit: 1, windowMs: 1000 });
    console.log((await store.increment("ann")).totalHits);
  });`;
  assert.equal(await run(process.execPath, ["-e", program], { cwd }), "1\n");
});
