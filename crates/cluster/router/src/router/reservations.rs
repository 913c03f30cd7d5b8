//! Issues, settles and renews reservations.

use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_limiter::{Costs, Key, Receipt, Unit};

use super::Router;
use crate::request::Request;
use crate::reservation::{Part, Reservation, UnitsSpent};
use crate::settlement::renewer::RenewError;
use crate::settlement::settler::{SettleReservationError, Settled, Unrefunded};
use crate::verdict::Verdict;

impl Router {
    /// Returns whether there is memory to settle a reservation with this many limits.
    pub(super) fn may_reserve(&self, request: &Request<'_>, limits: usize) -> bool {
        let clock = &self.shards.environment.clock;
        let has_quota = |tenant| self.tenant_quotas.lock().make_capacity(tenant, limits as u64, clock.mono_ns());
        self.census.may_reserve() || request.tenant.is_some_and(has_quota)
    }

    /// Makes a reservation settleable, and counts it against its tenant's quota.
    pub(super) async fn complete(&self, request: &Request<'_>, mut verdict: Verdict) -> Verdict {
        debug_assert!(verdict.allowed || verdict.parts.is_empty(), "a denied request has taken units");
        if request.reserve.is_some() && verdict.allowed && verdict.parts.is_empty() {
            verdict.parts.push(Box::pin(self.empty_part(verdict.ttl_ns)).await);
        }
        let is_settled_later = || request.reserve.is_some() || verdict.permit_ttl().is_some();
        if let Some(tenant) =
            request.tenant.filter(|_| !self.census.may_reserve() && verdict.allowed && is_settled_later())
        {
            let expires_ns = self.shards.environment.clock.mono_ns().saturating_add(verdict.ttl_ns);
            self.tenant_quotas.lock().add(tenant, verdict.parts.len() as u64, expires_ns);
        }
        verdict
    }

    /// Creates an empty part, so that a reservation without units is settled only once. Its bucket belongs to no limit
    /// and lies in a random shard.
    async fn empty_part(&self, ttl_ns: i64) -> Part {
        let receipt = Receipt::of_nothing(Key::from_bits(self.shards.environment.entropy.bits()));
        let at = self.shards.shard_time(receipt.bucket.key).await;
        Part { receipt, unit: Unit::default(), expires: at.map(|at| at.plus(ttl_ns)), inline: None }
    }

    /// Settles a reservation, once. Only a retry with the same `request` ID can succeed again.
    pub fn settle<'a>(
        &'a self,
        reservation: &'a Reservation,
        spent: &'a [UnitsSpent],
        request: Option<u128>,
    ) -> BoxFuture<'a, Result<Vec<Settled>, SettleReservationError>> {
        Box::pin(async move { self.settler.settle(reservation, spent, (request, &self.renewer)).await })
    }

    /// Settles a reservation that has never left this node. Only its holder can settle it, so the parts whose cost was
    /// reserved exactly need no commit. Without permits, success means that every refund has committed, except for
    /// the parts returned.
    pub async fn settle_own(
        &self,
        reservation: &Reservation,
        actuals: Costs<'_>,
    ) -> Result<Vec<Unrefunded>, SettleReservationError> {
        let (spent, mut changed) = (reservation.spent(actuals), reservation.clone());
        changed.parts.retain(|part| part.receipt.is_of_permit() || part.unused(actuals) != Some(0));
        if changed.permits().next().is_some() {
            self.settle(&changed, &spent, None).await?;
        } else if !changed.parts.is_empty() {
            return Box::pin(self.settler.settle_completely(&changed, &spent)).await;
        }
        Ok(Vec::new())
    }

    /// Settles the parts of a reservation that need no commit, and removes them: those whose cost was reserved exactly,
    /// and refunds that this node can apply immediately. Nothing records these refunds, so the reservation must not be
    /// settled from a copy. Pass the rest to [`Router::settle_own`].
    pub fn refund_own(&self, reservation: &mut Reservation, actuals: Costs<'_>) {
        // A permit needs a commit in any case, and the other parts extend the time in which it can be released.
        if reservation.permits().next().is_some() {
            return;
        }
        reservation.parts.retain(|part| {
            let slot = &self.shards.slots[self.shards.shard(part.receipt.bucket.key) as usize];
            !part.unused(actuals).is_some_and(|unused| unused == 0 || slot.refund(&part.receipt, unused))
        });
    }

    /// Renews the permits of a reservation.
    pub fn renew<'a>(&'a self, reservation: &'a Reservation) -> BoxFuture<'a, Result<Duration, RenewError>> {
        Box::pin(self.renewer.renew(reservation))
    }
}
