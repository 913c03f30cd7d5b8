//! `cargo xtask upgrade`: tests against the binary of the release with which compatibility begins.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::SIMULATIONS;
use crate::command::{cargo, run};
use crate::prepare::{target, workspace};

/// The oldest version that can run beside this one. Its commit is found by content, so that a rewritten history still has it.
const BASELINE: &str = "0.2.0";

/// Options of `cargo xtask upgrade`.
#[derive(Args, Default)]
pub(crate) struct UpgradeArgs {
    /// Have the baseline binary write the fixtures of the ordinary tests again, instead.
    #[arg(long)]
    record: bool,
    /// Take this baseline binary, and build none.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs a rolling upgrade and its rollback, or records the fixtures.
pub(crate) fn upgrade(args: &UpgradeArgs) -> Result<()> {
    let binary = std::path::absolute(args.binary.clone().map_or_else(baseline_binary, Ok)?)?;
    let tests = if args.record { "upgrades::kept_" } else { "upgrades::rolling" };
    run(as_in_tests("test").args(["--test", "cluster", "--", "--ignored", tests]).env("BASELINE_BINARY", binary))
}

/// A cargo command for the packages of `cargo xtask test`: with others, dependencies would get other features and be compiled again.
fn as_in_tests(subcommand: &str) -> Command {
    let mut command = cargo([subcommand, "--workspace", "--locked"]);
    command.args(SIMULATIONS.iter().flat_map(|package| ["--exclude", package]));

    // This test brings in the features of dev-dependencies, and `syn` as a library, which changes how all macros are built.
    command.args(["--test", "architecture"]);
    command
}

/// Builds the baseline, unless that was done before.
fn baseline_binary() -> Result<PathBuf> {
    let commit = baseline_commit()?;
    let shared = target().canonicalize()?;
    let folder = shared.join("baseline").join(&commit);
    let binary = folder.join("target/debug/tollgate");
    if binary.exists() {
        return Ok(binary);
    }
    export(&commit, &folder)?;

    let mut build = as_in_tests("build");
    build.args(["--bin", "tollgate", "--target-dir", "target"]).current_dir(&folder);

    // Dependencies come from our build directory. A workspace wrapper is part of the file names of the workspace's own crates, so with one
    // that does nothing the old crates do not overwrite the current ones.
    run(build
        .env("CARGO_BUILD_BUILD_DIR", shared)
        .env("RUSTC_WORKSPACE_WRAPPER", "env")
        .env("CARGO_INCREMENTAL", "0"))?;
    Ok(binary)
}

/// The first commit whose workspace has the baseline's version.
fn baseline_commit() -> Result<String> {
    // In a shallow clone the oldest commit seems to add every line.
    let is_whole = git(&["rev-parse", "--is-shallow-repository"])?.trim() == "false";
    ensure!(is_whole, "the history is cut off: run `git fetch --unshallow`, or name a binary with --binary");
    let commits = git(&["log", "--format=%H", &format!("-G^version = \"{BASELINE}\"$"), "--", "Cargo.toml"])?;
    commits
        .lines()
        .last()
        .map(str::to_owned)
        .with_context(|| format!("no commit sets version {BASELINE} in Cargo.toml"))
}

/// Writes the files of a commit into a folder, dated now: cargo must not take them for older than the build of another baseline.
fn export(commit: &str, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let archive = tempfile::NamedTempFile::new_in(folder)?;
    git(&["archive", "--format=tar", "--output", &archive.path().to_string_lossy(), commit])?;
    run(Command::new("tar").arg("-xmf").arg(archive.path()).current_dir(folder))
}

fn git(arguments: &[&str]) -> Result<String> {
    let output =
        Command::new("git").args(arguments).current_dir(workspace()).output().context("git cannot be started")?;
    ensure!(output.status.success(), "git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
