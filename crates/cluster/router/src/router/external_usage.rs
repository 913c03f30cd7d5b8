//! Charges usage that has already happened: up to a bucket's remaining units, or beyond them as a debt.

use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_limiter::{BucketStatus, Matched, Receipt, SettleError, Settlement, SettlementId};
use tollgate_shard::SettleFailure;

use super::Router;
use super::plan::check_region_known;
use crate::leaders::acquire_options::AcquireOptions;
use crate::verdict::AcquireError;

/// Maximum attempts to charge external usage against a bucket's remaining units.
const MAX_CHARGE_ATTEMPTS: u32 = 10;

impl Router {
    /// Charges a bucket for units that were admitted without it, up to its remaining units. Returns the charged units.
    pub fn charge(&self, matched: Matched, units: u64) -> BoxFuture<'_, Result<u64, AcquireError>> {
        Box::pin(async move { self.charge_remaining(matched, |status| units.min(status.remaining)).await })
    }

    /// Charges a bucket until its usage reaches `usage`. Does nothing if the usage is already that high.
    pub fn charge_up_to(&self, matched: Matched, usage: u64) -> BoxFuture<'_, Result<(), AcquireError>> {
        Box::pin(async move {
            let more = |status: &BucketStatus| usage.saturating_sub(status.limit.saturating_sub(status.remaining));
            self.charge_remaining(matched, |status| more(status).min(status.remaining)).await.map(drop)
        })
    }

    async fn charge_remaining(
        &self,
        matched: Matched,
        units: impl Fn(&BucketStatus) -> u64,
    ) -> Result<u64, AcquireError> {
        // An acquire is all-or-nothing, so retry if concurrent requests take units after the peek.
        for _attempt in 0..MAX_CHARGE_ATTEMPTS {
            let status = self.peek(Matched { cost: 0, ..matched.clone() }).await?;
            let cost = status.as_ref().map_or(0, &units);
            if cost == 0 {
                return Ok(0);
            }
            let part = Matched { cost, ..matched.clone() };
            let options =
                AcquireOptions { hold_wait: self.buckets.hold_wait(Duration::ZERO), ..self.immediate_options() };
            let result = self.buckets.acquire_one(part, options).await?;
            if result.response.degraded && result.share.is_none() {
                return Err(AcquireError::Unavailable);
            }
            if result.passes() {
                return Ok(if result.allows() { cost } else { 0 });
            }
        }
        Err(AcquireError::Overdue)
    }

    /// Charges `matched.cost` units once, and waits for the commit. After an error, they may still have been charged.
    /// A leader that receives them later than `lifetime` from now ignores them.
    pub fn overdraw<'a>(&'a self, matched: &'a Matched, lifetime: Duration) -> BoxFuture<'a, Result<(), AcquireError>> {
        Box::pin(async move {
            check_region_known(matched)?;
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
            self.denials.invalidate(bucket);
            match settled {
                Ok(_) | Err(SettleFailure::Refused(SettleError::AlreadySettled(_) | SettleError::Expired)) => Ok(()),
                Err(SettleFailure::Refused(_)) => Err(AcquireError::Overdue),
                Err(SettleFailure::Unavailable(_)) => Err(AcquireError::Unavailable),
            }
        })
    }
}
