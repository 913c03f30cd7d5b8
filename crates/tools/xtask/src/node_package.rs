//! Checks and tests of the package for Node.js, which are npm scripts in `crates/typescript`.

use std::path::Path;

use anyhow::Result;

use crate::command::run;
use crate::npm::Package;

const PACKAGE: Package = Package("crates/typescript");

/// Checks the application that runs other limiters on the Redis protocol, with the package's rules.
const CHECK_APPLICATION: [&str; 3] = ["check", "--config-path=.", "../../tests/deploy/libraries/applications/node.cjs"];

/// Runs the linter and `tsc`, and checks that the generated types are current.
pub(crate) fn lint() -> Result<()> {
    run(&mut PACKAGE.script("lint")?)?;
    run(PACKAGE.program("biome")?.args(CHECK_APPLICATION).arg("--error-on-warnings"))
}

/// Formats the package and its tests.
pub(crate) fn format() -> Result<()> {
    run(&mut PACKAGE.script("format")?)?;
    run(PACKAGE.program("biome")?.args(CHECK_APPLICATION).arg("--write"))
}

/// Generates the package's types from the OpenAPI document.
pub(crate) fn generate() -> Result<()> {
    run(&mut PACKAGE.script("generate")?)
}

/// Builds the package, and tests it with nodes of this program.
pub(crate) fn test(node: &Path) -> Result<()> {
    run(&mut PACKAGE.tests(node)?)
}
