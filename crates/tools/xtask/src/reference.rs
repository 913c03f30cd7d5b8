//! `cargo xtask openapi`: regenerates the OpenAPI document that a node serves.

use anyhow::Result;

use crate::command::{WORKSPACE, cargo, run};

/// The test that compares the document with the code. With `UPDATE_OPENAPI` set, it writes the document instead.
const TEST: &str = "openapi::the_committed_document_is_current";

/// Writes `crates/server/http/openapi.json`.
pub fn regenerate() -> Result<()> {
    run(cargo(["test", "--quiet", "--lib", TEST]).args(WORKSPACE).env("UPDATE_OPENAPI", "1"))
}
