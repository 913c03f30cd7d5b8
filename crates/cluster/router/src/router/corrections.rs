//! Sends an operator's resets and corrections to shard leaders.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::{Correction, Matched, Settled};
use tollgate_shard::{SettleFailure, ShardRequest, ShardResponse, Unavailable};

use super::Router;
use super::plan::check_region_known;
use crate::verdict::AcquireError;

/// Timeout of a reset. It exceeds the time for which a deposed leader may still spend its grants.
const RESET_DEADLINE: Duration = Duration::from_secs(3);

impl Router {
    /// Refills one bucket completely. Waits up to `RESET_DEADLINE` while a deposed leader may still spend from it.
    pub fn reset<'a>(&'a self, matched: &'a Matched) -> BoxFuture<'a, Result<(), AcquireError>> {
        Box::pin(self.change_once::<(), Unavailable>(matched, |id| ShardRequest::Reset(matched.bucket, id)))
    }

    /// Changes a bucket's usage, and waits like [`Router::reset`]. All nodes must support corrections. After an error, the
    /// correction may still have been applied.
    pub fn correct<'a>(
        &'a self,
        matched: &'a Matched,
        correction: Correction,
    ) -> BoxFuture<'a, Result<Settled, AcquireError>> {
        let request = move |id| ShardRequest::Correct(matched.bucket, id, correction, matched.entitlement);
        Box::pin(self.change_once::<Settled, SettleFailure>(matched, request))
    }

    /// Retries a request until it commits. Its ID deduplicates the retries and late attempts.
    async fn change_once<T: Send, E: Send>(
        &self,
        matched: &Matched,
        request: impl Fn(u128) -> ShardRequest + Send + Sync,
    ) -> Result<T, AcquireError>
    where
        Result<T, E>: TryFrom<ShardResponse, Error = ShardResponse>,
    {
        check_region_known(matched)?;
        let (bucket, id) = (matched.bucket, self.shards.environment.entropy.bits());
        let deadline = Instant::now() + self.shards.peers.timeouts().extend(RESET_DEADLINE, 4);
        loop {
            if let Some(Ok(done)) = self.shards.call(bucket.key, || request(id), Result::<T, E>::is_err).await? {
                self.denials.invalidate(bucket);
                self.buckets.slices.revoke(bucket);
                return Ok(done);
            }
            if Instant::now() >= deadline {
                return Err(AcquireError::Unavailable);
            }
        }
    }
}
