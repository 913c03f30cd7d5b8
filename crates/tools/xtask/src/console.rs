//! Checks and browser tests of the web console, which are npm scripts in `tests/console`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::run;
use crate::prepare::{self, workspace};
use crate::python_package::NODE;

/// The LLM proxy's JavaScript client, which shares the console's Prettier.
const AI_SDK_CLIENT: &str = "../llm/frameworks/vercel.mjs";

/// Checks the types and the formatting of the console and its tests.
pub(crate) fn lint() -> Result<()> {
    run(script("lint")?.args(["--", AI_SDK_CLIENT]))
}

/// Formats the console and its tests.
pub(crate) fn format() -> Result<()> {
    run(script("format")?.args(["--", AI_SDK_CLIENT]))
}

/// Opens each page once, on a node of this program.
pub(crate) fn smoke_test(node: &Path) -> Result<()> {
    run(playwright(node)?.args(["--", "smoke.spec.js"]))
}

/// Runs all browser tests with nodes of this program.
pub(crate) fn test(node: &Path) -> Result<()> {
    run(playwright(node)?)
}

fn playwright(node: &Path) -> Result<Command> {
    prepare::browser()?;
    let node = node.canonicalize().with_context(|| format!("cannot find the server binary {}", node.display()))?;
    let mut command = script("test")?;
    command.env(NODE, node);
    Ok(command)
}

fn script(name: &str) -> Result<Command> {
    install()?;
    let mut command = prepare::npm()?;
    command.args(["run", "--silent", name]).current_dir(folder());
    Ok(command)
}

/// Installs the npm packages if the lock file has changed since the last installation.
fn install() -> Result<()> {
    let lock = fs::read(folder().join("package-lock.json"))?;
    let stamp = folder().join("node_modules/.installed");
    if fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }
    run(prepare::npm()?.args(["ci", "--no-audit", "--no-fund"]).current_dir(folder()))?;
    Ok(fs::write(stamp, lock)?)
}

fn folder() -> PathBuf {
    workspace().join("tests/console")
}
