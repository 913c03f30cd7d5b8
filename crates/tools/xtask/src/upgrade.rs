//! `cargo xtask upgrade`: tests a rolling upgrade from the previous release.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use crate::command::{WORKSPACE, cargo, run};
use crate::history::export;
use crate::prepare::target;

/// The commit of the previous release.
const PREVIOUS_RELEASE: &str = "d634ccb4";

/// Options of `cargo xtask upgrade`.
#[derive(Args, Default)]
pub struct UpgradeArgs {
    /// Upgrade from this binary instead of building the previous release.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs a rolling upgrade and its rollback.
pub fn upgrade(args: &UpgradeArgs) -> Result<()> {
    let binary = args.binary.clone().map_or_else(|| build(PREVIOUS_RELEASE), Ok)?;
    let mut command = cargo(["test", "--test", "cluster"]);
    command.args(WORKSPACE).args(["--", "--ignored", "--test-threads=1", "upgrades::"]);
    run(command.env("BASELINE_BINARY", std::path::absolute(binary)?))
}

/// Builds a commit, unless that was done before.
fn build(commit: &str) -> Result<PathBuf> {
    let folder = target().canonicalize()?.join("baseline").join(commit);
    let binary = folder.join("target/debug/tollgate");
    if binary.exists() {
        return Ok(binary);
    }
    export(commit, &folder).with_context(|| format!("failed to export {commit}; fetch it or pass --binary"))?;

    let mut build = cargo(["build", "--locked", "-p", "tollgate", "--target-dir", "target"]);
    run(build.current_dir(&folder).env("CARGO_INCREMENTAL", "0"))?;
    Ok(binary)
}
