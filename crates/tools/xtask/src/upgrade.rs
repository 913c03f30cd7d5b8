//! `cargo xtask upgrade`: tests a rolling upgrade from the oldest compatible release.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::command::{WORKSPACE, cargo, run};
use crate::history::{export, git};
use crate::prepare::target;

/// The oldest version that can run beside this one. Its commit is found by content, so that a rewritten history still has it.
const BASELINE: &str = "0.2.0";

/// Options of `cargo xtask upgrade`.
#[derive(Args, Default)]
pub struct UpgradeArgs {
    /// Use this baseline binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs a rolling upgrade and its rollback.
pub fn upgrade(args: &UpgradeArgs) -> Result<()> {
    let binary = std::path::absolute(args.binary.clone().map_or_else(baseline_binary, Ok)?)?;
    let mut command = cargo(["test", "--test", "cluster"]);
    run(command.args(WORKSPACE).args(["--", "--ignored", "upgrades::rolling"]).env("BASELINE_BINARY", binary))
}

/// Builds the baseline, unless that was done before.
fn baseline_binary() -> Result<PathBuf> {
    let commit = baseline_commit()?;
    let folder = target().canonicalize()?.join("baseline").join(&commit);
    let binary = folder.join("target/debug/tollgate");
    if binary.exists() {
        return Ok(binary);
    }
    export(&commit, &folder)?;

    let mut build = cargo(["build", "--locked", "-p", "tollgate", "--target-dir", "target"]);
    run(build.current_dir(&folder).env("CARGO_INCREMENTAL", "0"))?;
    Ok(binary)
}

/// The first commit whose workspace has the baseline's version.
fn baseline_commit() -> Result<String> {
    // In a shallow clone the oldest commit seems to add every line.
    let is_whole = git(&["rev-parse", "--is-shallow-repository"])?.trim() == "false";
    ensure!(is_whole, "this is a shallow clone; run `git fetch --unshallow` or pass --binary");
    let commits = git(&["log", "--format=%H", &format!("-G^version = \"{BASELINE}\"$"), "--", "Cargo.toml"])?;
    commits
        .lines()
        .last()
        .map(str::to_owned)
        .with_context(|| format!("no commit sets version {BASELINE} in Cargo.toml"))
}
