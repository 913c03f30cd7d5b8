//! `cargo xtask lint`: static checks of formatting, licences and lints.

use std::process::Stdio;

use anyhow::Result;

use crate::command::{cargo, run};
use crate::steps::Steps;
use crate::{console, node_package, prepare, python_package};

/// A workspace of its own, which only `cargo xtask fuzz` builds.
const FUZZERS: &str = "tests/fuzz/Cargo.toml";

/// Runs all checks, the quickest first.
pub fn lint(steps: &mut Steps) -> Result<()> {
    steps.must("format", || run(cargo(["fmt", "--all", "--check"])))?;
    steps.must("licences and sources", deny)?;
    steps.must("lock file of the fuzzers", || {
        run(cargo(["metadata", "--format-version=1", "--locked", "--manifest-path", FUZZERS]).stdout(Stdio::null()))
    })?;
    // By itself, because sudo may prompt for a password.
    steps.must("install system packages", prepare::machine)?;
    steps.overlap(
        |steps| {
            steps.check("Python scripts", python_package::lint_scripts);
            steps.check("console", console::lint);
            steps.check("Node.js package", node_package::lint);
        },
        |steps| steps.check("clippy", clippy),
    );
    Ok(())
}

fn clippy() -> Result<()> {
    run(cargo(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]))
}

/// Checks the links and markup of the API documentation. It compiles the workspace again, so only `--all` runs it.
pub(crate) fn rustdoc() -> Result<()> {
    run(cargo(["doc", "--workspace", "--no-deps", "--locked"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// Runs cargo-deny. It works offline and reads the crates of every platform, so they are fetched first.
pub fn deny() -> Result<()> {
    run(cargo(["fetch", "--locked"]))?;
    run(prepare::cargo_deny()?.args(["--offline", "check", "licenses", "bans", "sources"]))
}

/// Applies the suggestions of clippy, rustfmt and the JavaScript formatters.
pub fn fix() -> Result<()> {
    run(cargo(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"]))?;
    run(cargo(["fmt", "--all"]))?;
    node_package::format()?;
    console::format()
}
