// A user's project outside the checkout.

import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { newFolder, PACKAGE, run } from "./programs.js";

/** Packs the package without rebuilding what other tests are reading, and installs the tarball in a new project. */
export async function newProject() {
  const folder = newFolder();
  const write = (path, text) => writeFileSync(withParent(join(folder, path)), text);
  write("package.json", '{ "private": true }');

  const [{ filename }] = JSON.parse(
    await run("npm", ["pack", "--ignore-scripts", "--json", "--pack-destination", folder], { cwd: PACKAGE }),
  );
  await run("npm", ["install", "--offline", "--no-audit", `./${filename}`], { cwd: folder });

  /** Adds libraries without the network, as links to the pinned ones. */
  function add(...libraries) {
    for (const library of libraries) {
      symlinkSync(join(PACKAGE, "node_modules", library), withParent(join(folder, "node_modules", library)));
    }
  }
  return { folder, write, add };
}

function withParent(path) {
  mkdirSync(dirname(path), { recursive: true });
  return path;
}
