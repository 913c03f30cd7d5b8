//! Lists the planted bugs of the limiter, the cluster, the Raft groups, batch jobs, the ledger and clients with slices.

use tollgate_jobs as jobs;
use tollgate_ledger as ledger;
use tollgate_limiter::Planted;
use tollgate_raft as raft;
use tollgate_slices as slices;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PlantedBug {
    Cluster(Planted),
    Raft(raft::Planted),
    Jobs(jobs::Planted),
    Ledger(ledger::Planted),
    Slices(slices::Planted),
}

impl PlantedBug {
    /// Shows only on some seeds: see `CANARY_SEEDS`.
    pub(crate) const CANARY: Self = Self::Cluster(Planted::Canary);

    /// All bugs, each with its name.
    pub(crate) fn all() -> impl Iterator<Item = (Self, &'static str)> {
        let of_raft = raft::Planted::ALL.iter().map(|(planted, name)| (Self::Raft(*planted), *name));
        let of_jobs = jobs::Planted::ALL.iter().map(|(planted, name)| (Self::Jobs(*planted), *name));
        let of_ledger = ledger::Planted::ALL.iter().map(|(planted, name)| (Self::Ledger(*planted), *name));
        let of_slices = slices::Planted::ALL.iter().map(|(planted, name)| (Self::Slices(*planted), *name));
        of_raft
            .chain(of_jobs)
            .chain(of_ledger)
            .chain(of_slices)
            .chain(Planted::ALL.iter().map(|(planted, name)| (Self::Cluster(*planted), *name)))
    }

    /// The bug of this name.
    ///
    /// # Errors
    /// No bug has the name.
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        let named = Self::all().find(|(_, its_name)| *its_name == name);
        named.map(|(bug, _)| bug).ok_or_else(|| format!("unknown planted bug: {name}"))
    }

    /// Plants the bug from here on.
    pub(crate) fn plant(self) {
        match self {
            Self::Cluster(planted) => planted.plant(),
            Self::Raft(planted) => planted.plant(),
            Self::Jobs(planted) => planted.plant(),
            Self::Ledger(planted) => planted.plant(),
            Self::Slices(planted) => planted.plant(),
        }
    }
}
