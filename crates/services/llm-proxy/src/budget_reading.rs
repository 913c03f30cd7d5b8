//! Tells the money that a budget has spent from the money that calls have only reserved.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, Key, Limit, Matched, Region, ShardTime};
use tollgate_node::{AcquireError, BucketReading};

use crate::LlmProxy;

/// Returns the key under which provider batches hold units that were reserved at `at_ms`. It is the bucket's own key,
/// unless the budget follows a calendar: a refund reaches only the window of its reservation.
pub(crate) fn window_key(limit: &Limit, key: Key, at_ms: i64) -> Key {
    let Algorithm::FixedWindow(_, Some(calendar)) = limit.algorithm else { return key };
    let (start, _) = calendar.wall_window(ShardTime::from_nanos(at_ms.saturating_mul(1_000_000)));
    let window = if limit.anchor.is_some() { 0 } else { start.nanos().unsigned_abs() };
    Key::from_bits(key.bits() ^ u128::from(window))
}

impl LlmProxy {
    /// Reads a bucket, and the part of its usage that calls in flight and provider batches have reserved. Returns `None`
    /// if the limit does not exist.
    ///
    /// # Errors
    /// Fails if the bucket's shard has no leader.
    pub async fn read_budget(
        &self,
        region: Option<&Region>,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<(BucketReading, u64)>, AcquireError> {
        let Some(budget) = self.api_service().node().matched(region, limit, prefix, labels) else { return Ok(None) };
        self.read_matched(&budget).await
    }

    pub(crate) async fn read_matched(&self, budget: &Matched) -> Result<Option<(BucketReading, u64)>, AcquireError> {
        let read = || self.api_service().node().buckets().read(budget);
        let Some(before) = read().await? else { return Ok(None) };
        if before.used == 0 || !budget.limit.is_budget() {
            return Ok(Some((before, 0)));
        }
        let (in_calls, in_batches) =
            tokio::join!(self.caller.sharing.held(budget.bucket.key), self.caller.held_by_batches(budget));
        let held = in_calls.saturating_add(in_batches.unwrap_or(0));

        // A call that has ended meanwhile is only in the first reading, and one that has begun is only in the second.
        let reading = read().await?.filter(|after| after.used < before.used).unwrap_or(before);
        Ok(Some((reading, held.min(reading.used))))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_window_of_a_calendar_has_a_key_of_its_own() {
        let document = json!({"name": "a", "rate": "5/day", "algorithm": "fixed_window", "calendar": "utc"});
        let limit = tollgate_limit_spec::limit_from_document(&serde_json::from_value(document).unwrap()).unwrap();
        let [morning, evening, next] = [25, 47, 49].map(|hour| window_key(&limit, Key::from_bits(1), hour * 3_600_000));
        assert!(morning == evening && evening != next);
    }
}
