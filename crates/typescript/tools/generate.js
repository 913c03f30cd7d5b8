// Writes src/schema.ts from the server's OpenAPI document. With --check, fails if it is outdated.

import { readFileSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const ROUTES = ["/v1/acquire", "/v1/counters", "/v1/renew", "/v1/reserve", "/v1/reset", "/v1/settle"];
const HEADER = "// Generated from crates/server/http/openapi.json by `npm run generate`. Do not edit.\n\n";

const { openapi, info, paths, components } = JSON.parse(readFileSync("../server/http/openapi.json", "utf8"));
const references = (value) =>
  [...JSON.stringify(value).matchAll(/#\/components\/schemas\/(\w+)/g)].map(([, name]) => name);

// Iteration also visits the names that it adds.
const names = new Set(ROUTES.flatMap((route) => references(paths[route].post)));
for (const name of names) {
  for (const other of references(components.schemas[name])) names.add(other);
}

const schemas = Object.fromEntries([...names].sort().map((name) => [name, components.schemas[name]]));
const tree = await openapiTS({ openapi, info, components: { schemas } }, { defaultNonNullable: false });

const [path, text] = ["src/schema.ts", HEADER + astToString(tree)];
if (!process.argv.includes("--check")) {
  writeFileSync(path, text);
} else if (readFileSync(path, "utf8") !== text) {
  console.error(`${path} is outdated: run \`npm run generate\` in crates/typescript`);
  process.exitCode = 1;
}
