//! Takes one sample of one contender in a row.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::prepare::{python_limiters, workspace};

use super::rows::{Peer, Row};
use crate::client::{PYTHON_SCRIPT, figures};
use crate::install;
use crate::llm::example_provider;
use crate::traffic::sample::Sample;
use crate::traffic::workload::{Call, Workload};
use crate::traffic::{generator, servers};

/// The name of the measured client in `client.py`.
const CLIENT: &str = "tollgate-without-slices";

#[derive(Clone, Copy, Debug)]
pub(super) enum Contender {
    Tollgate,
    Peer,
    Baseline,
    Floor,
}

/// The samples of a row. A skipped contender has none.
#[derive(Default)]
pub(super) struct Samples {
    pub(super) tollgate: Vec<Sample>,
    pub(super) peer: Vec<Sample>,
    pub(super) baseline: Vec<Sample>,
    pub(super) floor: Vec<Sample>,
}

impl Samples {
    pub(super) fn push(&mut self, contender: Contender, sample: Sample) {
        match contender {
            Contender::Tollgate => self.tollgate.push(sample),
            Contender::Peer => self.peer.push(sample),
            Contender::Baseline => self.baseline.push(sample),
            Contender::Floor => self.floor.push(sample),
        }
    }
}

/// The programs and settings of a run.
pub(super) struct Setup {
    pub(super) binary: PathBuf,
    /// `None` if the baseline is skipped.
    pub(super) baseline: Option<PathBuf>,
    /// An interpreter that has `limits`; `None` unless a selected row needs it.
    pub(super) python: Option<PathBuf>,
    /// The folder from which Python imports `tollgate`.
    pub(super) python_sources: PathBuf,
    pub(super) seconds: u64,
}

impl Setup {
    /// Installs a peer if it is missing.
    pub(super) fn install(&mut self, peer: Peer) -> Result<()> {
        match peer {
            Peer::Throttlecrab => install::throttlecrab().map(drop),
            Peer::Lua | Peer::Increx | Peer::DurableIncrex => install::redis().map(drop),
            Peer::Nginx => install::nginx().map(drop),
            Peer::PythonLimits => {
                self.python = Some(python_limiters()?);
                install::redis().map(drop)
            }
            Peer::Tollgate { .. } => Ok(()),
        }
    }

    pub(super) fn measure(&self, row: &Row, contender: Contender, earlier: &Samples) -> Result<Sample> {
        let (workload, baseline) = (&row.workload, || self.baseline.as_ref().context("the baseline is skipped"));
        match (contender, workload.call) {
            (Contender::Floor, Call::Python) => {
                self.python_client("floor", &self.binary, &self.python_sources, workload)
            }
            (Contender::Floor, _) => self.floor(workload, earlier.tollgate.last().context("no responses to replay")?),
            (Contender::Peer, _) => self.peer(row.peer, workload),
            (Contender::Tollgate, Call::Python) => {
                self.python_client(CLIENT, &self.binary, &self.python_sources, workload)
            }
            (Contender::Baseline, Call::Python) => self.python_client(
                CLIENT,
                baseline()?,
                &install::baseline_sources()?.join("crates/python/src"),
                workload,
            ),
            (Contender::Tollgate, _) => self.tollgate(&self.binary, workload),
            (Contender::Baseline, _) => self.tollgate(baseline()?, workload),
        }
    }

    fn tollgate(&self, binary: &Path, workload: &Workload) -> Result<Sample> {
        // All contenders call the same build of the provider.
        let (_provider, deployment) = servers::provider_and_tollgate(&self.binary, binary, workload)?;
        generator::measure(&deployment, workload, self.seconds)
    }

    fn floor(&self, workload: &Workload, tollgate: &Sample) -> Result<Sample> {
        let provider = workload.needs_provider().then(|| example_provider(&self.binary)).transpose()?;
        let deployment = match &provider {
            Some(provider) => servers::floor_proxy(provider, workload)?,
            None => servers::floor(workload, &tollgate.responses)?,
        };
        // The floor has no periodic work, so a shorter sample is enough.
        generator::measure_for(&deployment, workload, Duration::from_secs(self.seconds) / 3)
    }

    fn peer(&self, peer: Peer, workload: &Workload) -> Result<Sample> {
        let measure = |deployment| generator::measure(&deployment, workload, self.seconds);
        match peer {
            Peer::Throttlecrab => measure(servers::throttlecrab(workload)?),
            Peer::Lua => measure(servers::lua(workload)?),
            Peer::Increx => measure(servers::increx(workload)?),
            Peer::DurableIncrex => measure(servers::durable_increx(workload)?),
            Peer::Tollgate { workload, .. } => self.tollgate(&self.binary, workload),
            Peer::Nginx => {
                let provider = example_provider(&self.binary)?;
                measure(servers::nginx(&provider, workload)?)
            }
            Peer::PythonLimits => {
                let redis = servers::redis(&[])?;
                self.python_script("limits", &format!("redis://{}", redis.address()), &self.python_sources)
            }
        }
    }

    fn python_client(&self, client: &str, binary: &Path, sources: &Path, workload: &Workload) -> Result<Sample> {
        let deployment = servers::tollgate(binary, workload)?;
        generator::wait_until_ready(&deployment)?;
        self.python_script(client, &format!("http://{}", deployment.servers[0].address()), sources)
    }

    /// The CPU is the client's. The script fails on a denial.
    fn python_script(&self, limiter: &str, url: &str, sources: &Path) -> Result<Sample> {
        let mut command = Command::new(self.python.as_ref().context("Python is not installed")?);
        command.arg(workspace().join(PYTHON_SCRIPT)).args([limiter, url, &self.seconds.to_string()]);
        let figures = figures(command.env("PYTHONPATH", sources))?;
        let [cpu, elapsed] = [figures.cpu_seconds, figures.seconds].map(Duration::from_secs_f64);
        Ok(Sample { decisions: figures.decisions as u64, cpu, elapsed, ..Sample::default() })
    }
}
