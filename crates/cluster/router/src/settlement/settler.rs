//! Settles each part of a reservation once. Of competing settlements, the first one wins.
//!
//! # Invariants
//!
//! - The part with the smallest key decides which settlement wins. The other parts are sent only after it, and under
//!   the winner's id. A reservation with a single holder has no competitors, so its parts are sent together.
//! - Usage beyond the reservation is charged up to each limit's `max_debt`, even after the reservation has expired.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tollgate_limiter::{BucketId, Limits, Planted, SettleError, Settlement, SettlementRecord, Unit};
use tollgate_shard::{SettleFailure, ShardRequest, Unavailable};

use crate::leaders::shard_client::ShardClient;
use crate::reservation::{PartSettlement, Reservation, UnitsSpent};
use crate::settlement::renewer::Renewer;

/// Duration and interval of the retries for a following part whose shard has no leader. They outlast an election.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);
const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of parts retried in the background. Any others complete when the client settles again.
const MAX_FOLLOWING: usize = 1_024;

/// Outcome of a settlement for the units of one kind.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settled {
    /// The unit.
    pub unit: Unit,
    /// Units reserved from each limit that counts them.
    pub reserved: u64,
    /// Units that were spent.
    pub actual: u64,
    /// Units refunded: the minimum over all buckets.
    pub returned: u64,
    /// Units charged beyond the reserved amount: the maximum over all buckets. Permits incur no charge.
    pub charged: u64,
}

/// A part of a reservation whose unused units were not refunded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Unrefunded {
    /// The part's bucket.
    pub bucket: BucketId,
    /// True if the settlement arrived too late. Otherwise the receipt was void, or its units had stopped counting.
    pub is_expired: bool,
}

/// Why a reservation was not settled.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SettleReservationError {
    /// This cluster did not issue the reservation.
    #[error("no such reservation")]
    Unknown,
    /// Another request settled it.
    #[error("the reservation is already settled")]
    AlreadySettled,
    /// The settlement arrived after the reservation expired, and has nothing to charge.
    #[error("the reservation has expired")]
    Expired,
    /// The reservation has none of this unit, so there is no bucket to charge.
    #[error("the reservation has no {unit}: reserve at least 1 to charge more at settlement")]
    NothingReserved {
        /// The unit.
        unit: Unit,
    },
    /// A shard could not commit the settlement. The caller should retry.
    #[error("failed to settle the reservation: no shard leader is available")]
    Unavailable,
}

/// Settles reservations.
pub struct Settler {
    shards: Arc<ShardClient>,
    limits: Arc<ArcSwap<Limits>>,
    /// Bounds the number of parts retried in the background.
    following: Arc<Semaphore>,
}

impl Settler {
    pub fn new(shards: Arc<ShardClient>, limits: Arc<ArcSwap<Limits>>) -> Self {
        Self { shards, limits, following: Arc::new(Semaphore::new(MAX_FOLLOWING)) }
    }

    /// Settles a reservation once, and returns the outcome for each reserved unit, `requests` first.
    ///
    /// The part with the smallest key decides which request wins, and the other parts follow that request. Any retry
    /// therefore completes an interrupted settlement. It uses the recorded usage for the first part's unit, and its own
    /// for other units. A retry with the winner's `request` ID succeeds again; `None` draws a new ID.
    pub async fn settle(
        self: &Arc<Self>,
        reservation: &Reservation,
        spent: &[UnitsSpent],
        (request, renewer): (Option<u128>, &Renewer),
    ) -> Result<Vec<Settled>, SettleReservationError> {
        check_reserved(spent)?;
        let mut settlements =
            reservation.settlements(request.unwrap_or_else(|| self.shards.environment.entropy.bits()), spent);
        self.bound_debts(&mut settlements);
        let (Some((first, others)), false) = (settlements.split_first(), Planted::TwoWinnersOfASettlement.is_made())
        else {
            return Ok(combined(spent, &self.settle_each(&settlements).await?));
        };

        debug_assert!(
            others.iter().all(|other| first.settlement.receipt.bucket.key <= other.settlement.receipt.bucket.key),
            "the part with the least key decides"
        );

        let (mut settled, mut others) = (self.settle_part(first.settlement).await, others.to_vec());
        if settled == Err(SettleError::Expired.into()) {
            // The token does not show renewals. A renewed permit keeps the whole reservation open.
            if renewer.is_held(reservation).await.ok_or(SettleReservationError::Unavailable)? {
                settled = self.settle_part(Settlement { follows: true, ..first.settlement }).await;
            } else if settlements.iter().any(|part| has_excess(&part.settlement)) {
                others.iter_mut().for_each(|part| part.settlement = late(part.settlement));
                settled = self.settle_part(late(first.settlement)).await;
            }
        }
        match settled {
            Ok(decided) => {
                let followed = self.follow(&others, first.settlement.request).await;

                // Report no effect for a part that is still unsettled, because it may never settle.
                let followed = others.iter().zip(followed).map(|(part, done)| (&part.unit, done.unwrap_or_default()));
                let parts: Vec<_> = iter::once((&first.unit, decided)).chain(followed).collect();
                Ok(combined(spent, &parts))
            }
            Err(SettleFailure::Refused(SettleError::AlreadySettled(record))) => {
                // The earlier settlement may have been interrupted.
                self.follow(&as_recorded(first, &others, record), record.request).await;
                Err(SettleReservationError::AlreadySettled)
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Settles all parts of a reservation that has a single holder and no permits. It fails unless every part has
    /// committed or expired. A retry completes the rest, and returns the recorded outcome of the others.
    pub(crate) async fn settle_completely(
        &self,
        reservation: &Reservation,
        spent: &[UnitsSpent],
    ) -> Result<Vec<Unrefunded>, SettleReservationError> {
        check_reserved(spent)?;
        let mut settlements = reservation.settlements(reservation.id, spent);
        self.bound_debts(&mut settlements);
        let on_time_or_late = |part: &PartSettlement| {
            self.settle_part(if has_excess(&part.settlement) { late(part.settlement) } else { part.settlement })
        };
        let results = join_all(settlements.iter().map(on_time_or_late)).await;

        let mut unrefunded = Vec::new();
        for (PartSettlement { settlement, .. }, result) in settlements.iter().zip(results) {
            let is_expired = result == Err(SettleError::Expired.into());
            let returned = if is_expired { 0 } else { result?.returned };
            if returned == 0 && settlement.actual < settlement.receipt.units {
                unrefunded.push(Unrefunded { bucket: settlement.receipt.bucket, is_expired });
            }
        }
        Ok(unrefunded)
    }

    /// Settles the remaining parts under the winning request. Unavailable parts are retried in the background.
    async fn follow(
        self: &Arc<Self>,
        parts: &[PartSettlement],
        request: u128,
    ) -> Vec<Result<tollgate_limiter::Settled, SettleFailure>> {
        let following = parts.iter().map(|part| Settlement { request, follows: true, ..part.settlement });
        join_all(following.map(async |settlement| {
            let settled = self.settle_part(settlement).await;

            // The first part is settled, so the others must follow.
            if matches!(settled, Err(SettleFailure::Unavailable(_))) {
                self.follow_later(settlement);
            }

            settled
        }))
        .await
    }

    /// Retries a part in the background for up to `FOLLOW_TIMEOUT`, unless too many retries are running.
    fn follow_later(self: &Arc<Self>, settlement: Settlement) {
        debug_assert!(settlement.follows, "the deciding part must not be retried in the background");
        let Ok(permit) = Arc::clone(&self.following).try_acquire_owned() else {
            return self.warn_of_unsettled(settlement);
        };

        // The caller does not wait for a shard without a leader.
        let settler = Arc::clone(self);
        tokio::spawn(async move {
            let _permit = permit;
            let until = Instant::now() + FOLLOW_TIMEOUT;
            while Instant::now() < until {
                tokio::time::sleep(FOLLOW_INTERVAL).await;
                if !matches!(settler.settle_part(settlement).await, Err(SettleFailure::Unavailable(_))) {
                    return;
                }
            }

            settler.warn_of_unsettled(settlement);
        });
    }

    fn warn_of_unsettled(&self, settlement: Settlement) {
        let shard = self.shards.shard(settlement.receipt.bucket.key);
        tracing::warn!(
            shard,
            "failed to settle part of a reservation: the shard has no leader; settle the reservation again"
        );
    }

    /// Settles each part independently. Ignores parts that were already settled, provided that another part succeeds.
    async fn settle_each<'a>(
        &self,
        parts: &'a [PartSettlement],
    ) -> Result<Vec<(&'a Unit, tollgate_limiter::Settled)>, SettleReservationError> {
        let results = join_all(parts.iter().map(|part| self.settle_part(part.settlement))).await;
        let is_any_done = results.iter().any(Result::is_ok);
        let counts = |result: &Result<_, SettleFailure>| {
            !(is_any_done && matches!(result, Err(SettleFailure::Refused(SettleError::AlreadySettled(_)))))
        };
        let counted = parts.iter().zip(results).filter(|(_, result)| counts(result));
        counted.map(|(part, result)| Ok((&part.unit, result?))).collect()
    }

    pub async fn settle_part(&self, settlement: Settlement) -> Result<tollgate_limiter::Settled, SettleFailure> {
        let should_retry = |settled: &Result<_, SettleFailure>| matches!(settled, Err(SettleFailure::Unavailable(_)));
        let response =
            self.shards.call(settlement.receipt.bucket.key, || ShardRequest::Settle(settlement), should_retry).await;
        response.ok().flatten().unwrap_or(Err(SettleFailure::Unavailable(Unavailable)))
    }

    /// Caps each part's debt at its limit's `max_debt`. Inline limits already carry their bounds.
    fn bound_debts(&self, parts: &mut [PartSettlement]) {
        let limits = self.limits.load();
        for PartSettlement { settlement, .. } in
            parts.iter_mut().filter(|part| !part.settlement.receipt.bucket.limit.is_inline())
        {
            let limit = limits.with_id(settlement.receipt.bucket.limit);
            settlement.max_debt = limit.and_then(|limit| limit.max_debt()).unwrap_or(u64::MAX);
        }
    }
}

/// Rejects usage in a unit that has no bucket, before any part is settled.
fn check_reserved(spent: &[UnitsSpent]) -> Result<(), SettleReservationError> {
    let unreserved = spent.iter().find(|spent| spent.reserved == 0 && spent.actual > 0);
    unreserved.map_or(Ok(()), |spent| Err(SettleReservationError::NothingReserved { unit: spent.unit.clone() }))
}

/// Returns whether a part has usage beyond its reservation.
fn has_excess(Settlement { receipt, actual, .. }: &Settlement) -> bool {
    !receipt.is_of_permit() && (1..*actual).contains(&receipt.units)
}

/// Returns the settlement of an expired part, which can charge but not refund.
fn late(settlement: Settlement) -> Settlement {
    Settlement { follows: true, actual: settlement.actual.max(settlement.receipt.units), ..settlement }
}

/// Returns the other parts' settlements after an earlier request settled the first part. That request's usage is known
/// only for the first part's unit.
fn as_recorded(first: &PartSettlement, others: &[PartSettlement], record: SettlementRecord) -> Vec<PartSettlement> {
    let mut others = others.to_vec();
    for other in others.iter_mut().filter(|other| other.unit == first.unit) {
        other.settlement.actual = record.actual;
    }
    others
}

/// Outcome of a settlement over all parts of a reservation, by unit.
fn combined(spent: &[UnitsSpent], parts: &[(&Unit, tollgate_limiter::Settled)]) -> Vec<Settled> {
    let settled = |UnitsSpent { unit, reserved, actual }: &UnitsSpent| {
        let of_unit = || parts.iter().filter(|(other, _)| *other == unit).map(|(_, settled)| settled);
        Settled {
            unit: unit.clone(),
            reserved: *reserved,
            actual: *actual,
            returned: of_unit().map(|part| part.returned).min().unwrap_or(0),
            charged: of_unit().map(|part| part.charged).max().unwrap_or(0),
        }
    };
    spent.iter().map(settled).collect()
}

impl From<SettleFailure> for SettleReservationError {
    fn from(failure: SettleFailure) -> Self {
        match failure {
            SettleFailure::Refused(SettleError::AlreadySettled(_)) => Self::AlreadySettled,
            SettleFailure::Refused(SettleError::Expired) => Self::Expired,
            SettleFailure::Refused(SettleError::UnderWay(_)) | SettleFailure::Unavailable(_) => Self::Unavailable,
        }
    }
}
