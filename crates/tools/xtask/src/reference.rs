//! `cargo xtask reference`: regenerates the OpenAPI document and the reference pages.

use anyhow::Result;

use crate::command::{WORKSPACE, cargo, run};

/// The name of the tests that compare those files with the code. With `UPDATE_REFERENCE` set, they write the files.
const TESTS: &str = "the_reference_is_current";

/// Writes `crates/server/http/openapi.json` and the generated parts of `docs/reference`.
pub fn regenerate() -> Result<()> {
    run(cargo(["test", "--quiet", "--lib", "--bin", "tollgate", TESTS]).args(WORKSPACE).env("UPDATE_REFERENCE", "1"))
}
