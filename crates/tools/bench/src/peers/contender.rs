//! Takes one sample of one contender in a row.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::python::Python;
use super::rows::{Peer, Row};
use crate::provider::example_provider;
use crate::traffic::keys::Users;
use crate::traffic::redis_peer::{self, Durability};
use crate::traffic::sample::Sample;
use crate::traffic::visitors::Visitors;
use crate::traffic::workload::{Call, Workload};
use crate::traffic::{budget, generator, servers};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Contender {
    Tollgate,
    Peer,
    /// Another build of Tollgate.
    Baseline,
}

/// The programs and settings of a run.
pub(super) struct Setup {
    pub(super) binary: PathBuf,
    pub(super) baseline: Option<PathBuf>,
    pub(super) has_peers: bool,
    /// `None` unless a selected row needs it.
    pub(super) python: Option<Python>,
    pub(super) visitors: &'static Visitors,
    pub(super) seconds: u64,
}

impl Setup {
    pub(super) fn contenders(&self, row: &Row) -> Vec<Contender> {
        // The baseline is a server, so it has no part in a row that measures a client.
        let has_baseline = self.baseline.is_some() && row.workload.call != Call::Python;
        let others = [self.has_peers.then_some(Contender::Peer), has_baseline.then_some(Contender::Baseline)];
        [Contender::Tollgate].into_iter().chain(others.into_iter().flatten()).collect()
    }

    pub(super) fn measure(&self, row: &Row, contender: Contender) -> Result<Sample> {
        let mut workload = row.workload;
        if let Users::Visitors { log, .. } = &mut workload.users {
            *log = Some(self.visitors);
        }
        match contender {
            Contender::Tollgate => self.tollgate(&self.binary, &workload),
            Contender::Peer => self.peer(row.peer, &workload),
            Contender::Baseline => self.tollgate(self.baseline.as_ref().context("there is no baseline")?, &workload),
        }
    }

    fn tollgate(&self, binary: &Path, workload: &Workload) -> Result<Sample> {
        // All contenders call the same build of the provider.
        let (_provider, deployment) =
            servers::provider_and_tollgate(&self.binary, binary, workload, workload.config())?;
        let node = deployment.servers[0].address();
        if workload.call == Call::Python {
            generator::wait_until_ready(&deployment)?;
            return self.python(&format!("http://{node}"), workload);
        }

        let sample = generator::measure(&deployment, workload, self.seconds)?;
        if let Some(limit) = workload.budget() {
            budget::ensure_charged(node, limit, sample.decisions)?;
        }
        Ok(sample)
    }

    fn peer(&self, peer: Peer, workload: &Workload) -> Result<Sample> {
        let measure = |deployment| generator::measure(&deployment, workload, self.seconds);
        match peer {
            Peer::Redis(method, durability) => measure(redis_peer::deploy(workload, method, durability)?),
            Peer::Throttlecrab => measure(servers::throttlecrab(workload)?),
            Peer::Nginx => {
                let provider = example_provider(&self.binary)?;
                measure(servers::nginx(&provider, workload)?)
            }
            Peer::PythonLimits => {
                let redis = redis_peer::start(Durability::Fsync)?;
                self.python(&format!("redis://{}", redis.address()), workload)
            }
        }
    }

    fn python(&self, url: &str, workload: &Workload) -> Result<Sample> {
        self.python.as_ref().context("Python is not installed")?.measure(url, workload, self.seconds)
    }
}
