//! Measures the CPU of a Python client.

use std::io::Seek;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::prepare::python_limiters;

use crate::binaries::existing;
use crate::traffic::keys::Keys;
use crate::traffic::phase::Phase;
use crate::traffic::sample::Sample;
use crate::traffic::workload::{ENDPOINT, Workload};

/// An interpreter that has `limits`, and the folder from which it imports `tollgate`.
pub(super) struct Python {
    interpreter: PathBuf,
    sources: PathBuf,
}

impl Python {
    pub(super) fn install(package: &Path) -> Result<Self> {
        Ok(Self { sources: existing(&package.join("src"))?, interpreter: python_limiters()? })
    }

    /// Runs `limits` for the URL of a Redis, and Tollgate's client for that of a node.
    pub(super) fn measure(&self, url: &str, workload: &Workload, seconds: u64) -> Result<Sample> {
        let (mut keys, phase, limit) = (Keys::new(workload.users), Phase::of(workload, seconds), workload.limits[0]);
        let mut users = |phase: Phase| (0..phase.requests).map(|_| format!("user{:08}", keys.draw())).collect();
        let (warm_up, measured): (Vec<_>, Vec<_>) = (users(phase.warm_up(workload.users)), users(phase));
        let rate = format!("{} per {} seconds", limit.rate, limit.period_seconds);
        let plan = json!({"url": url, "endpoint": ENDPOINT, "rate": rate, "warm_up": warm_up, "measured": measured});

        let mut input = tempfile::tempfile()?;
        serde_json::to_writer(&mut input, &plan)?;
        input.rewind()?;
        let mut command = Command::new(&self.interpreter);
        command.args(["-c", include_str!("python.py")]).env("PYTHONPATH", &self.sources);
        let output = command.stdin(input).stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "the Python client ended with {}", output.status);
        serde_json::from_slice(&output.stdout).context("failed to parse the output of the Python client")
    }
}
