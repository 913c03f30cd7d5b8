//! A node's access to the batches that run through a provider's batch API.

use futures::future::BoxFuture;
use tollgate_jobs::FoundProviderBatch;
use tollgate_jobs::query::{Found, Query};
use tollgate_limiter::{Key, ShardId};
use tollgate_peers::messaging::wire::{JobRequest, JobResponse};

use crate::alerts::budget_holds::BatchHolds;
use crate::{Jobs, Node};

impl Jobs<'_> {
    /// Lists a job group's provider batches. Returns `None` unless this node leads the group.
    pub async fn led_provider_batches(self, group: u8) -> Option<Vec<FoundProviderBatch>> {
        let number = self.node.identity().shards + ShardId::from(group);
        let response = self.node.job_leaders().serve(number, JobRequest::Query(Query::ProviderBatches)).await;
        let Ok(JobResponse::Found(found)) = response else { return None };
        if let Found::ProviderBatches(batches) = found.0 { Some(batches) } else { None }
    }

    /// Returns the units that provider batches hold in each budget bucket, or `None` if a job group does not respond.
    pub async fn held_by_provider_batches(self, keys: &[Key]) -> Option<Vec<u64>> {
        let mut totals = vec![0_u64; keys.len()];
        if keys.is_empty() {
            return Some(totals);
        }
        for group in 0..self.groups() as u8 {
            let query = Query::BudgetHolds(keys.iter().map(|key| key.bits()).collect());
            let Ok(Found::BudgetHolds(held)) = self.query(group, query).await else { return None };
            for (total, units) in totals.iter_mut().zip(held) {
                *total = total.saturating_add(units.try_into().unwrap_or(u64::MAX));
            }
        }
        Some(totals)
    }
}

impl BatchHolds for Node {
    fn held<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Option<Vec<u64>>> {
        Box::pin(self.jobs().held_by_provider_batches(keys))
    }
}
