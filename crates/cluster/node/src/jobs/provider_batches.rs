//! A node's access to the batches that run through a provider's batch API.

use tollgate_jobs::FoundProviderBatch;
use tollgate_jobs::query::{Found, Query};
use tollgate_limiter::{Key, ShardId};
use tollgate_peers::peers::wire::{Feature, JobRequest, JobResponse};

use crate::Node;
use crate::jobs::client::{JobError, unexpected};

impl Node {
    /// Returns whether all members can store provider batches.
    pub async fn await_provider_batches(&self) -> bool {
        self.await_support(Feature::ProviderBatches).await
    }

    /// Lists a job group's provider batches. Returns `None` unless this node leads the group.
    pub async fn led_provider_batches(&self, group: u8) -> Option<Vec<FoundProviderBatch>> {
        let request = JobRequest::Query(Query::ProviderBatches);
        let found =
            match self.job_leaders().answer(self.identity().shards + ShardId::from(group), request).await.ok()? {
                JobResponse::Found(found) => found,
                JobResponse::ExtendedFound { found, .. } => found.0,
                JobResponse::Applied(_) => return None,
            };
        if let Found::ProviderBatches(batches) = found { Some(batches) } else { None }
    }

    /// Returns the units that provider batches have reserved from each of these budget buckets.
    pub(crate) async fn held_by_provider_batches(&self, keys: &[Key]) -> Result<Vec<u64>, JobError> {
        let mut totals = vec![0_u64; keys.len()];
        if keys.is_empty() || !self.await_provider_batches().await {
            return Ok(totals);
        }
        for group in 0..self.job_groups() as u8 {
            let query = Query::BudgetHolds(keys.iter().map(|key| key.bits()).collect());
            let Found::BudgetHolds(held) = self.query_jobs(group, query).await? else { return Err(unexpected()) };
            for (total, units) in totals.iter_mut().zip(held) {
                *total = total.saturating_add(units.try_into().unwrap_or(u64::MAX));
            }
        }
        Ok(totals)
    }
}
