//! Checks and tests of the package for Node.js, which are npm scripts in `crates/typescript`.

use std::path::Path;

use anyhow::Result;

use crate::command::run;
use crate::npm::Package;

const PACKAGE: Package = Package("crates/typescript");

/// Runs the linter and `tsc`, and checks that the generated types are current.
pub(crate) fn lint() -> Result<()> {
    run(&mut PACKAGE.script("lint")?)
}

/// Formats the package and its tests.
pub(crate) fn format() -> Result<()> {
    run(&mut PACKAGE.script("format")?)
}

/// Generates the package's types from the OpenAPI document.
pub(crate) fn generate() -> Result<()> {
    run(&mut PACKAGE.script("generate")?)
}

/// Builds the package, and tests it with nodes of this program.
pub(crate) fn test(node: &Path) -> Result<()> {
    run(&mut PACKAGE.tests(node)?)
}
