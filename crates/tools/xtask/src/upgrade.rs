//! `cargo xtask upgrade`: tests a rolling upgrade from each older release.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use crate::command::{WORKSPACE, cargo, run};
use crate::history::export;
use crate::prepare::target;

/// The commits of the releases that can run beside this one. The first two report version 0.2.0, and the last 0.3.0.
const RELEASES: [&str; 3] = ["29a42c8", "2aff97bf", "1f06380d"];

/// Options of `cargo xtask upgrade`.
#[derive(Args, Default)]
pub struct UpgradeArgs {
    /// Upgrade from this binary instead of building the older releases. Can be repeated.
    #[arg(long = "binary", value_name = "FILE")]
    binaries: Vec<PathBuf>,
}

/// Runs a rolling upgrade and its rollback with each older binary.
pub fn upgrade(args: &UpgradeArgs) -> Result<()> {
    let binaries = match &args.binaries[..] {
        [] => RELEASES.into_iter().map(build).collect::<Result<_>>()?,
        given => given.to_vec(),
    };
    for binary in binaries {
        let mut command = cargo(["test", "--test", "cluster"]);
        command.args(WORKSPACE).args(["--", "--ignored", "--test-threads=1"]);
        command.args([
            "upgrades::rolling",
            "upgrades::plain_counters",
            "upgrades::restored",
            "upgrades::scheduled_backups",
            "upgrades::shared_counters",
        ]);
        run(command.env("BASELINE_BINARY", std::path::absolute(&binary)?))
            .with_context(|| format!("the upgrade from {} failed", binary.display()))?;
    }
    Ok(())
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
