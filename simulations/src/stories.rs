//! Stories: scripted runs for sequences of events that random faults rarely produce. The seed varies their details.

mod budget_failover;
mod busy_inline;
mod busy_quota;
mod clean_restarts;
mod counters;
mod credits;
mod interrupted_batches;
mod job_driver;
mod lasting_holds;
mod mixed_limits;
mod replaced_node;
mod size_bounds;
mod spend_ledger;
mod stage;
mod total_partition;
mod two_tenants;

use self::stage::Stage;
use crate::oracles::Violation;
use crate::random::Random;
use crate::run::Outcome;
use crate::trace::Trace;

/// The stories repeat at this interval of seeds.
const INTERVAL: u64 = 50;

/// A sequence of steps with its own checks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Story {
    ReplacedNode,
    TotalPartition,
    MixedLimits,
    TwoTenants,
    SizeBounds,
    CleanRestarts,
    BusyQuota,
    BusyInline,
    Counters,
    LastingHolds,
    BudgetFailover,
    InterruptedHandovers,
    SpendLedger,
    Credits,
    InterruptedBatches,
}

impl Story {
    /// The story of a seed; `None` for a run with random faults.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        match seed % INTERVAL {
            14 => Some(Self::ReplacedNode),
            15 => Some(Self::TotalPartition),
            16 => Some(Self::MixedLimits),
            17 if seed / INTERVAL % 2 == 1 => Some(Self::SizeBounds),
            17 => Some(Self::TwoTenants),
            39 if seed / INTERVAL % 4 == 3 => Some(Self::Credits),
            28 => Some(Self::CleanRestarts),
            29 | 39 => Some(Self::BusyQuota),
            38 if seed / INTERVAL % 2 == 1 => Some(Self::Counters),
            38 => Some(Self::BusyInline),
            41 => Some(Self::SpendLedger),
            42 if seed / INTERVAL % 2 == 1 => Some(Self::InterruptedHandovers),
            42 => Some(Self::InterruptedBatches),
            48 if seed / INTERVAL % 2 == 1 => Some(Self::BudgetFailover),
            48 => Some(Self::LastingHolds),
            _ => None,
        }
    }

    pub(crate) fn run(self, seed: u64, trace: &Trace) -> Outcome {
        type Steps = fn(&mut Stage, &mut Random) -> Result<(), Violation>;
        let (founders, steps): (u64, Steps) = match self {
            Self::ReplacedNode => (1, replaced_node::run),
            Self::TotalPartition => (3, total_partition::run),
            Self::MixedLimits => (3, mixed_limits::run),
            Self::TwoTenants => (3, two_tenants::run),
            Self::SizeBounds => (3, size_bounds::run),
            Self::CleanRestarts => (3, clean_restarts::run),
            Self::BusyQuota => (3, busy_quota::run),
            Self::Counters => (3, counters::run),
            Self::BusyInline => (3, busy_inline::run),
            Self::LastingHolds => (3, lasting_holds::run),
            Self::BudgetFailover => (3, budget_failover::run),
            Self::InterruptedHandovers => (3, budget_failover::interrupt_handovers),
            Self::Credits => (3, credits::run),
            Self::SpendLedger => (3, spend_ledger::run),
            Self::InterruptedBatches => (3, interrupted_batches::run),
        };
        let max_buckets = if matches!(self, Self::TwoTenants) { two_tenants::MAX_BUCKETS } else { 1_000_000 };
        let mut stage = Stage::new(seed, founders, max_buckets, trace);
        let result = stage.until_ready().and_then(|()| steps(&mut stage, &mut Random::new(seed, "story")));
        stage.finish(result.err())
    }
}
