//! Checks and browser tests of the web console, which are npm scripts in `tests/console`.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::command::run;
use crate::npm::Package;
use crate::prepare;

const PACKAGE: Package = Package("tests/console");

/// The LLM proxy's JavaScript client, which shares the console's Prettier.
const AI_SDK_CLIENT: &str = "../llm/frameworks/vercel.mjs";

/// Checks the types and the formatting of the console and its tests.
pub(crate) fn lint() -> Result<()> {
    run(PACKAGE.script("lint")?.args(["--", AI_SDK_CLIENT]))
}

/// Formats the console and its tests.
pub(crate) fn format() -> Result<()> {
    run(PACKAGE.script("format")?.args(["--", AI_SDK_CLIENT]))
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
    PACKAGE.tests(node)
}
