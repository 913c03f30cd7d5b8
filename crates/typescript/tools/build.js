// Compiles the source to dist/esm and dist/cjs, each with its declarations. npm runs it before it packs the package.

import { execFileSync, execSync } from "node:child_process";
import { copyFileSync, existsSync, rmSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL("..", import.meta.url)));

// `npm pack --json` needs stdout to itself.
const compiler = resolve("node_modules/typescript/bin/tsc");
const stdio = ["ignore", process.stderr, process.stderr];
if (!existsSync(compiler)) execSync("npm ci --include=dev --ignore-scripts --no-audit --no-dry-run", { stdio });
const compile = (...flags) => execFileSync(process.execPath, [compiler, ...flags], { stdio });

rmSync("dist", { recursive: true, force: true });
compile("--outDir", "dist/esm");
compile("--outDir", "dist/cjs", "--module", "CommonJS", "--moduleResolution", "Node10");
writeFileSync("dist/esm/package.json", '{ "type": "module", "sideEffects": false }\n');
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
copyFileSync("../../LICENSE", "dist/LICENSE");
