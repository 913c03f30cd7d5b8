//! Forwards a request whose buckets are all in one shard. Its leader charges all or none in one step.

use std::time::Duration;

use tollgate_limiter::Matched;
use tollgate_shard::{BucketResult, RequestPart, ShardRequest};

use crate::leaders::acquire_options::AcquireOptions;
use crate::leaders::bucket_client::BucketClient;
use crate::leaders::limit_result::LimitResult;
use crate::leaders::permit_claim::PermitClaim;
use crate::verdict::AcquireError;

impl BucketClient {
    /// Returns whether one leader alone decides all of these limits.
    pub(crate) fn may_acquire_whole<'a>(&self, mut matched: impl Iterator<Item = &'a Matched>) -> bool {
        let mut first_shard = None;
        let is_plain = |matched: &Matched| {
            let shard = self.shards.shard(matched.bucket.key);
            *first_shard.get_or_insert(shard) == shard
                && matched.limit.decides(matched.cost)
                && !self.is_known_to_deny(matched)
        };
        matched.all(is_plain) && self.allows_fast_paths()
    }

    /// Makes one attempt, and returns each limit's result. Returns none if the limits must be acquired separately.
    pub(crate) async fn acquire_whole(
        &self,
        matched: Vec<&Matched>,
        options: AcquireOptions,
    ) -> Vec<Result<LimitResult, AcquireError>> {
        let (shard, stamp) = (self.shards.shard(matched[0].bucket.key), self.send_stamp());
        let mut claims: Vec<_> = matched.iter().map(|matched| PermitClaim::new(self, matched)).collect();
        let request = || {
            let part = |(matched, claim): (&&Matched, &PermitClaim<'_>)| {
                let (acquire, origin) = options.parameters(matched, 0, claim.next_attempt(), None);
                RequestPart { acquire, origin, is_shadow: matched.limit.shadow }
            };
            ShardRequest::AcquireAll(matched.iter().zip(&claims).map(part).collect())
        };
        let responses = match self.shards.call_once(shard, Duration::ZERO, None, &request).await {
            Ok(call) => call.response.unwrap_or_else(|| vec![BucketResult::UNAVAILABLE; matched.len()]),
            Err(_) => vec![BucketResult::OVERLOADED; matched.len()],
        };
        if responses.iter().all(BucketResult::is_decision) {
            claims.iter_mut().for_each(PermitClaim::resolve);
        }

        let mut results = Vec::with_capacity(responses.len());
        for (matched, response) in matched.into_iter().zip(responses) {
            self.cache_denial(matched, &response, stamp);
            results.push(self.limit_result(matched.clone(), options, response).await);
        }
        results
    }
}
