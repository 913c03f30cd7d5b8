//! The beat of a group: one timer, and one log entry for the changes of all its shards that no response waits for.
//!
//! # Invariants
//!
//! - The timer runs only while a shard waits for it, so an idle group writes nothing.
//! - A shard asks at most once for each beat, which bounds the list.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_peers::groups::ShardProposer;
use tollgate_raft::Supplier;

/// The time from the first request for a beat until the beat.
const INTERVAL: Duration = Duration::from_millis(50);

/// The beat of one leadership of a group.
pub struct Beat {
    proposer: Arc<ShardProposer>,
    waiting: Mutex<Vec<Supplier>>,
}

impl Beat {
    /// Creates the beat of the group that `proposer` commits to.
    pub fn new(proposer: Arc<ShardProposer>) -> Arc<Self> {
        Arc::new(Self { proposer, waiting: Mutex::default() })
    }

    /// The group's proposer.
    pub fn proposer(&self) -> &Arc<ShardProposer> {
        &self.proposer
    }

    /// Runs a shard's supplier at the next beat.
    pub(crate) fn request(self: &Arc<Self>, supplier: Supplier) {
        let mut waiting = self.waiting.lock();
        waiting.push(supplier);
        if waiting.len() == 1 {
            tokio::spawn(Arc::clone(self).strike());
        }
    }

    async fn strike(self: Arc<Self>) {
        tokio::time::sleep(INTERVAL).await;
        let waiting = std::mem::take(&mut *self.waiting.lock());
        self.proposer.supply(waiting);
    }
}
