//! Runs that follow one sequence of steps which random faults would hardly ever produce. The seed varies their details.

mod mixed_limits;
mod replaced_node;
mod stage;
mod total_partition;

use self::stage::Stage;
use crate::oracles::Violation;
use crate::random::Random;
use crate::run::Outcome;
use crate::trace::Trace;

/// The stories take consecutive seeds from `FIRST` on, and repeat at this interval.
const FIRST: u64 = 14;
const INTERVAL: u64 = 50;

/// A sequence of steps with its own checks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Story {
    ReplacedNode,
    TotalPartition,
    MixedLimits,
}

impl Story {
    /// The story of a seed; `None` for a run with random faults.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        let stories = [Self::ReplacedNode, Self::TotalPartition, Self::MixedLimits];
        stories.get((seed % INTERVAL).checked_sub(FIRST)? as usize).copied()
    }

    pub(crate) fn run(self, seed: u64, trace: &Trace) -> Outcome {
        type Steps = fn(&mut Stage, &mut Random) -> Result<(), Violation>;
        let (founders, steps): (u64, Steps) = match self {
            Self::ReplacedNode => (1, replaced_node::run),
            Self::TotalPartition => (3, total_partition::run),
            Self::MixedLimits => (3, mixed_limits::run),
        };
        let mut stage = Stage::new(seed, founders, trace);
        let result = stage.until_ready().and_then(|()| steps(&mut stage, &mut Random::new(seed, "story")));
        stage.finish(result.err())
    }
}
