//! Charges usage that has already happened, even beyond a bucket's capacity.

use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_limiter::{Matched, Receipt, SettleError, Settlement, SettlementId};
use tollgate_shard::SettleFailure;

use super::{Router, check_placed};
use crate::verdict::AcquireError;

impl Router {
    /// Charges `matched.cost` units once, and waits for the commit. After an error, they may still have been charged.
    /// A leader that receives them later than `lifetime` from now ignores them.
    pub fn overdraw<'a>(&'a self, matched: &'a Matched, lifetime: Duration) -> BoxFuture<'a, Result<(), AcquireError>> {
        Box::pin(async move {
            check_placed(matched)?;
            let (bucket, request) = (matched.bucket, self.shards.environment.entropy.bits());
            let now = self.shards.shard_time(bucket.key).await.ok_or(AcquireError::Unavailable)?;

            // A debt is the settlement of a reservation that took nothing.
            let mut receipt = Receipt::of_nothing(bucket.key);
            receipt.bucket = bucket;
            let settlement = Settlement {
                id: SettlementId::new(request, bucket.key),
                receipt,
                actual: matched.cost,
                expires: Some(now.plus(i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX))),
                request,
                follows: false,
                max_debt: u64::MAX,
                inline: bucket.limit.is_inline().then_some(matched.limit.algorithm),
            };
            let settled = self.settler.settle_part(settlement).await;
            self.denials.forget(bucket);
            match settled {
                Ok(_) | Err(SettleFailure::Refused(SettleError::AlreadySettled(_) | SettleError::Expired)) => Ok(()),
                Err(SettleFailure::Refused(_)) => Err(AcquireError::Overdue),
                Err(SettleFailure::Unavailable(_)) => Err(AcquireError::Unavailable),
            }
        })
    }
}
