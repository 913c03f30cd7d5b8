//! Queues the nodes' metric samples for the alert evaluator.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_alerts::Values;
use tollgate_alerts::sample::Sample;
use tollgate_metadata::state::MAX_NODES;
use tollgate_raft::NodeId;

/// Maximum queued samples: one minute of this node's while there is no metadata leader, plus a few seconds of every
/// other node's. Overflow evicts the oldest.
const MAX_QUEUED: usize = 60 + 4 * MAX_NODES;

/// A node's sample, and when it was taken.
#[derive(Debug)]
pub(crate) struct QueuedSample {
    pub(crate) node: NodeId,
    pub(crate) sample: Sample,
    pub(crate) at: Instant,
}

/// Samples awaiting evaluation, in arrival order.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    queue: Mutex<VecDeque<QueuedSample>>,
    /// The latest list of paused job queues. Every node lists all queues, so it is not forwarded.
    pub(crate) paused_queues: Mutex<Option<Values>>,
}

impl Samples {
    /// Queues a sample taken `age_ms` ago.
    pub(crate) fn add(&self, node: NodeId, sample: Sample, age_ms: u64) {
        let now = Instant::now();
        let at = now.checked_sub(std::time::Duration::from_millis(age_ms)).unwrap_or(now);
        let mut queue = self.queue.lock();
        if queue.len() >= MAX_QUEUED {
            queue.pop_front();
        }
        queue.push_back(QueuedSample { node, sample, at });
        debug_assert!(queue.len() <= MAX_QUEUED, "{} samples wait", queue.len());
    }

    /// Drains the queue.
    pub(crate) fn drain(&self) -> VecDeque<QueuedSample> {
        std::mem::take(&mut *self.queue.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overflow_evicts_the_oldest_samples() {
        let (samples, bound) = (Samples::default(), 60 + 4 * MAX_NODES as u64);
        (0..bound + 2).for_each(|node| samples.add(node, Sample::default(), 0));
        assert!(samples.drain().iter().map(|queued| queued.node).eq(2..bound + 2));
    }
}
