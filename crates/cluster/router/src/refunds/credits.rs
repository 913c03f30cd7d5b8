//! Sends credits, which are refunds without a receipt, to shard leaders.
//!
//! A leader keeps no record of a credit, so a credit is retried only if it is known to have had no effect. The
//! receiving node drops duplicated frames.
//!
//! The leader responds before a throttle's credit commits, so a failover can lose it. Its units then count as usage, and
//! can absorb part of a later credit.

use tollgate_limiter::{BucketStatus, Credit, Matched, Planted, Refusal};
use tollgate_peers::shard::reply::Overloaded;
use tollgate_shard::{BucketResult, Outcome, ShardRequest, ShardResponse};

use crate::leaders::bucket_client::BucketClient;
use crate::verdict::AcquireError;

/// The result of a credit.
#[derive(Clone, Copy, Debug)]
pub struct Credited {
    /// The bucket's status after the credit.
    pub status: BucketStatus,
    /// True if other nodes may have cached a denial that the credit has made stale.
    pub has_stale_denials: bool,
}

/// Refunds up to `matched.cost` units to an inline bucket, at most once.
pub(crate) async fn send(buckets: &BucketClient, matched: &Matched) -> Result<Credited, AcquireError> {
    let credit = Credit { key: matched.bucket.key, algorithm: matched.limit.algorithm, units: matched.cost };
    assert_eq!(credit.bucket(), matched.bucket, "only inline limits accept credits");

    // The credit may be for local fallback usage, which the leader must count first.
    if !buckets.charges.charge_before_use(matched).await {
        return Err(AcquireError::Unavailable);
    }

    let response = buckets.shards.call(credit.key, || ShardRequest::Credit(credit), should_retry).await?;
    match response {
        Some(ShardResponse::Credited { status, has_stale_denials }) => {
            buckets.denials.invalidate(matched.bucket);
            Ok(Credited { status, has_stale_denials })
        }
        Some(ShardResponse::Acquired(BucketResult { outcome: Outcome::Overloaded, .. })) => Err(Overloaded.into()),
        Some(ShardResponse::Acquired(BucketResult { outcome: Outcome::Refused(Refusal::WrongType), .. })) => {
            Err(AcquireError::WrongType)
        }
        Some(_) => Err(AcquireError::Overdue),
        None => Err(AcquireError::Unavailable),
    }
}

fn should_retry(response: &ShardResponse) -> bool {
    let ShardResponse::Acquired(acquired) = response else { return false };
    matches!(acquired.outcome, Outcome::Unavailable) || Planted::CreditRetried.is_made()
}
