// Writes src/schema.ts from the server's OpenAPI document, and the repository's package.json from this package's.
// With --check, fails if a file is outdated.

import { readFileSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const ROUTES = ["/v1/acquire", "/v1/counters", "/v1/reserve", "/v1/reset", "/v1/settle"];
const BUILD_TOOLS = ["@types/node", "rate-limiter-flexible", "typescript"];
const HEADER = "// Generated from crates/server/http/openapi.json by `npm run generate`. Do not edit.\n\n";

const { openapi, info, paths, components } = JSON.parse(readFileSync("../server/http/openapi.json", "utf8"));
const references = (value) =>
  [...JSON.stringify(value).matchAll(/#\/components\/schemas\/(\w+)/g)].map(([, name]) => name);

// Iteration also visits the names that it adds.
const names = new Set(ROUTES.flatMap((route) => references(paths[route])));
for (const name of names) {
  for (const other of references(components.schemas[name])) names.add(other);
}

const schemas = Object.fromEntries([...names].sort().map((name) => [name, components.schemas[name]]));
const tree = await openapiTS({ openapi, info, components: { schemas } }, { defaultNonNullable: false });

// npm installs a git URL from the root of its repository, where it first runs `prepare` with the dev dependencies.
const inRoot = readFileSync("package.json", "utf8").replaceAll(/"(\.\/)?dist/g, '"$1crates/typescript/dist');
const { type: _type, scripts: _scripts, devDependencies, ...manifest } = JSON.parse(inRoot);
const root = {
  "//": "Lets npm install crates/typescript from a git URL. Generated there by `npm run generate`. Do not edit.",
  ...manifest,
  scripts: { prepare: "node crates/typescript/tools/build.js" },
  devDependencies: Object.fromEntries(BUILD_TOOLS.map((name) => [name, devDependencies[name]])),
};

for (const [path, text] of [
  ["src/schema.ts", HEADER + astToString(tree)],
  ["../../package.json", `${JSON.stringify(root, null, 2)}\n`],
]) {
  if (!process.argv.includes("--check")) {
    writeFileSync(path, text);
  } else if (readFileSync(path, "utf8") !== text) {
    console.error(`${path} is outdated: run \`npm run generate\` in crates/typescript`);
    process.exitCode = 1;
  }
}
