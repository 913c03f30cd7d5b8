//! `cargo xtask reference`: regenerates the OpenAPI document and the reference pages.

use anyhow::Result;

use crate::command::{WORKSPACE, cargo, run};
use crate::node_package;

/// The name of the tests that compare those files with the code. With `UPDATE_REFERENCE` set, they write the files.
const TESTS: &str = "the_reference_is_current";

/// Writes `crates/server/http/openapi.json`, the generated parts of `docs/reference`, and the Node.js package's types.
pub fn regenerate() -> Result<()> {
    run(cargo(["test", "--quiet", "--lib", "--bin", "tollgate", TESTS]).args(WORKSPACE).env("UPDATE_REFERENCE", "1"))?;
    node_package::generate()
}
