//! Waits for the commits of direct admissions that exceed their grants.

use tollgate_shard::{BucketResult, Outcome, ShardResponse};

use super::{Decisions, EntryState};
use crate::reservation::Part;

impl Decisions<'_> {
    /// Returns whether an admission cannot be reported yet.
    #[inline]
    pub(crate) fn awaits_commits(&self) -> bool {
        !self.commits.is_empty()
    }

    /// Waits until the shards have committed the admissions or failed. A request with a failed shard becomes deferred.
    /// Returns the units of those requests, which the caller must refund.
    pub(crate) async fn await_commits(&mut self) -> Vec<Part> {
        let mut failed = super::ShardSet::default();
        for (shard, commit) in &mut self.commits {
            match commit.await {
                Ok(ShardResponse::Done(Ok(()))) => continue,
                Ok(ShardResponse::Acquired(BucketResult { outcome: Outcome::Overdue, .. })) => {
                    self.overdue.insert(*shard)
                }
                Ok(_) | Err(_) => {}
            }
            failed.insert(*shard);
        }
        self.commits.clear();

        let mut refunds = Vec::new();
        for entry in self.entries.iter_mut().filter(|entry| entry.state == EntryState::AwaitingCommit) {
            if self.verdicts[entry.buckets.clone()].iter().any(|verdict| failed.contains(verdict.shard)) {
                entry.state = EntryState::Failed;
                refunds.extend_from_slice(&self.parts[entry.parts.clone()]);
            } else {
                entry.state = EntryState::Decided { allowed: true };
                self.decided += 1;
            }
        }
        refunds
    }

    /// Defers the requests that wait for a commit, after a panic has lost track of one. Their units stay spent.
    pub(super) fn fail_uncommitted(&mut self) {
        let charged = self.entries.iter_mut().filter(|entry| entry.state == EntryState::AwaitingCommit);
        charged.for_each(|entry| entry.state = EntryState::Failed);
    }

    /// The units of the admissions that wait for a commit.
    pub(crate) fn uncommitted_parts(&self) -> impl Iterator<Item = &Part> {
        let charged = self.entries.iter().filter(|entry| entry.state == EntryState::AwaitingCommit);
        charged.flat_map(|entry| &self.parts[entry.parts.clone()])
    }
}
