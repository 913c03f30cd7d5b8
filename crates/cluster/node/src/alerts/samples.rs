//! Samples of nodes on their way to the evaluator.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_alerts::sample::Sample;
use tollgate_metadata::state::MAX_NODES;
use tollgate_raft::NodeId;

/// The most samples that wait: a minute's of this node while nobody leads group 0, and a few seconds' of all others. One more drives
/// out the oldest.
const MAX_WAITING: usize = 60 + 4 * MAX_NODES;

/// A node's sample, and when it was taken.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) node: NodeId,
    pub(crate) sample: Sample,
    pub(crate) at: Instant,
}

/// Samples that wait to be looked at, in the order in which they came.
#[derive(Debug, Default)]
pub(crate) struct Samples(Mutex<VecDeque<Taken>>);

impl Samples {
    /// Adds one that was taken so long ago.
    pub(crate) fn add(&self, node: NodeId, sample: Sample, age_ms: u64) {
        let now = Instant::now();
        let at = now.checked_sub(std::time::Duration::from_millis(age_ms)).unwrap_or(now);
        let mut waiting = self.0.lock();
        if waiting.len() >= MAX_WAITING {
            waiting.pop_front();
        }
        waiting.push_back(Taken { node, sample, at });
        debug_assert!(waiting.len() <= MAX_WAITING, "{} samples wait", waiting.len());
    }

    /// Takes all that wait.
    pub(crate) fn take(&self) -> VecDeque<Taken> {
        std::mem::take(&mut *self.0.lock())
    }
}
