//! `cargo xtask fuzz`: fuzzes the parsers of untrusted input for panics and hangs.

use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::command::run;
use crate::prepare::CargoTool;

/// Programs in `tests/fuzz`, each for one kind of input.
const TARGETS: [&str; 9] = [
    "handshakes",
    "peer_messages",
    "snapshots",
    "http_bodies",
    "configuration",
    "access_logs",
    "provider_calls",
    "resp_frames",
    "scripts",
];

/// Builds and runs them. Without sanitizers it needs no nightly compiler.
const CARGO_FUZZ: CargoTool = CargoTool { name: "cargo-fuzz", version: "0.13.2" };

#[derive(Args)]
pub struct FuzzArgs {
    /// Seconds for each target
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Build without optimization, which is faster for short runs
    #[arg(long)]
    unoptimized: bool,
    /// Run only this target
    #[arg(long, value_parser = TARGETS)]
    target: Option<String>,
}

impl FuzzArgs {
    /// The run of `cargo xtask test --all`.
    pub(crate) const BRIEF: Self = Self { seconds: 10, unoptimized: true, target: None };
}

/// Runs the targets in sequence. The corpus in `target/fuzz` seeds the next run.
pub fn fuzz(args: &FuzzArgs) -> Result<()> {
    let program = CARGO_FUZZ.installed()?;
    let target_dir = std::path::absolute("target/fuzz")?;
    for target in TARGETS.into_iter().filter(|target| args.target.as_ref().is_none_or(|only| only == target)) {
        let corpus = target_dir.join("corpus").join(target);
        std::fs::create_dir_all(&corpus)?;
        let mut command = Command::new(&program);
        command.args(["fuzz", "run", "--fuzz-dir", "tests/fuzz", "--sanitizer", "none", "--target-dir"]);
        command.arg(&target_dir).args(args.unoptimized.then_some("--dev")).arg(target).arg(&corpus).arg("--");
        command.args(["-rss_limit_mb=4096", "-timeout=10", "-print_final_stats=1", "-verbosity=0"]);
        run(command.arg(format!("-max_total_time={}", args.seconds)))?;
    }
    Ok(())
}
