//! Settlements of reservations: all parts once, by the request that came first.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tollgate_limiter::{LimitName, Limits, Planted, SettleError, Settlement, SettlementRecord, Unit};
use tollgate_shard::{SettleFailure, ShardRequest, Unavailable};

use crate::renewer::Renewer;
use crate::reservation::{DebtBound, PartSettlement, Reservation, UnitsSpent};
use crate::shard_client::ShardClient;

/// For how long and how often a part of a reservation whose shard has no leader is asked to follow a settlement: long enough for one to be
/// elected.
const FOLLOW_FOR: Duration = Duration::from_secs(10);
const FOLLOW_AGAIN: Duration = Duration::from_millis(250);

/// The most parts that are asked so. One more is settled when the reservation is settled again.
const MAX_FOLLOWING: usize = 1_024;

/// Outcome of a settlement for the units of one kind.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settled {
    /// The unit.
    pub unit: Unit,
    /// Units that were reserved of each limit that counts them.
    pub reserved: u64,
    /// Units that were spent.
    pub actual: u64,
    /// Units that came back, to the limit's bucket that got the fewest.
    pub returned: u64,
    /// Units that were charged beyond what was reserved, to the limit's bucket that was charged the most. Permits are charged nothing.
    pub charged: u64,
}

/// Why a reservation was not settled.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SettleReservationError {
    /// This cluster never gave such a reservation.
    #[error("no such reservation")]
    Unknown,
    /// Another request settled it.
    #[error("the reservation is settled already")]
    AlreadySettled,
    /// It came after the reservation's end.
    #[error("the reservation has expired")]
    Expired,
    /// More was spent than a limit lets a settlement charge.
    #[error("limit {limit}: a settlement may charge at most {max_debt} {unit} beyond what was reserved")]
    TooMuchDebt {
        /// The limit.
        limit: LimitName,
        /// The most that may be charged beyond what was reserved.
        max_debt: u64,
        /// The unit that it counts.
        unit: Unit,
    },
    /// Nothing was reserved of these units, so no bucket could be charged for them.
    #[error("nothing was reserved of {unit}: a reservation needs a cost of at least 1 for more to be charged")]
    NothingReserved {
        /// The unit.
        unit: Unit,
    },
    /// A shard could not commit it: to be tried again.
    #[error("a shard has no leader that could settle it")]
    Unavailable,
}

/// Settles reservations.
pub struct Settler {
    shards: Arc<ShardClient>,
    limits: Arc<ArcSwap<Limits>>,
    /// One permit for each part that is asked to follow a settlement.
    following: Arc<Semaphore>,
}

impl Settler {
    pub fn new(shards: Arc<ShardClient>, limits: Arc<ArcSwap<Limits>>) -> Self {
        Self { shards, limits, following: Arc::new(Semaphore::new(MAX_FOLLOWING)) }
    }

    /// Settles a reservation, once; tells of each unit that was reserved, requests first.
    ///
    /// The part with the least key decides which request settles it; the others follow that one, whoever asks. So a settlement that is cut
    /// short is completed when anybody asks again: in the unit of that first part as it was begun, and in others by the figures of who asks.
    pub async fn settle(
        self: &Arc<Self>,
        reservation: &Reservation,
        spent: &[UnitsSpent],
        renewer: &Renewer,
    ) -> Result<Vec<Settled>, SettleReservationError> {
        self.check_debt(reservation, spent)?;
        let mut settlements = reservation.settlements(self.shards.environment.entropy.bits(), spent);
        self.bound_debts(&mut settlements);
        let (Some((first, others)), false) = (settlements.split_first(), Planted::TwoWinnersOfASettlement.is_made())
        else {
            return Ok(combined(spent, &self.settle_each(&settlements).await?));
        };

        debug_assert!(
            others.iter().all(|other| first.settlement.receipt.bucket.key <= other.settlement.receipt.bucket.key),
            "the part with the least key decides"
        );

        let mut settled = self.settle_part(first.settlement).await;
        // The token does not show renewals. A renewed permit keeps the whole reservation open.
        if settled == Err(SettleError::Expired.into())
            && renewer.is_held(reservation).await.ok_or(SettleReservationError::Unavailable)?
        {
            settled = self.settle_part(Settlement { follows: true, ..first.settlement }).await;
        }
        match settled {
            Ok(decided) => {
                let followed = self.follow(others, first.settlement.request).await;

                // What a part does that could not follow yet is not told, because it may never come to it.
                let followed = others.iter().zip(followed).map(|(part, done)| (&part.unit, done.unwrap_or_default()));
                let parts: Vec<_> = iter::once((&first.unit, decided)).chain(followed).collect();
                Ok(combined(spent, &parts))
            }
            Err(SettleFailure::Refused(SettleError::AlreadySettled(record))) => {
                // Whoever settled it may not have come to its end.
                self.follow(&as_recorded(first, others, record), record.request).await;
                Err(SettleReservationError::AlreadySettled)
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Has parts follow the request that settles their reservation. Those that cannot now are asked again for a while.
    async fn follow(
        self: &Arc<Self>,
        parts: &[PartSettlement],
        request: u128,
    ) -> Vec<Result<tollgate_limiter::Settled, SettleFailure>> {
        let following = parts.iter().map(|part| Settlement { request, follows: true, ..part.settlement });
        join_all(following.map(async |settlement| {
            let settled = self.settle_part(settlement).await;

            // The first part is settled, so the others must follow: those that cannot now are tried until they do.
            if matches!(settled, Err(SettleFailure::Unavailable(_))) {
                self.follow_later(settlement);
            }

            settled
        }))
        .await
    }

    /// Asks a part to follow until it does, in a task of its own, unless too many are asked so already.
    fn follow_later(self: &Arc<Self>, settlement: Settlement) {
        debug_assert!(settlement.follows, "a part that may decide is not asked behind the caller's back");
        let Ok(permit) = Arc::clone(&self.following).try_acquire_owned() else {
            return self.warn_of_unsettled(settlement);
        };

        // Whoever settles does not wait for a shard without a leader.
        let settler = Arc::clone(self);
        tokio::spawn(async move {
            let _permit = permit;
            let until = Instant::now() + FOLLOW_FOR;
            while Instant::now() < until {
                tokio::time::sleep(FOLLOW_AGAIN).await;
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
            "part of a reservation not settled: no leader; settling the reservation again completes it"
        );
    }

    /// Settles every part as if it were alone: one that is settled already does not count, if another is not.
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
        let nobody = |settled: &Result<_, SettleFailure>| matches!(settled, Err(SettleFailure::Unavailable(_)));
        let asked = self.shards.ask(settlement.receipt.bucket.key, || ShardRequest::Settle(settlement), nobody).await;
        asked.ok().flatten().unwrap_or(Err(SettleFailure::Unavailable(Unavailable)))
    }

    /// Refuses a settlement that would charge a bucket more than its limit allows, before anything is settled.
    fn check_debt(&self, reservation: &Reservation, spent: &[UnitsSpent]) -> Result<(), SettleReservationError> {
        let limits = self.limits.load();
        for UnitsSpent { unit, reserved, actual } in spent {
            if *reserved == 0 && *actual > 0 {
                return Err(SettleReservationError::NothingReserved { unit: unit.clone() });
            }
            let charged = reservation.parts.iter().filter(|part| part.unit == *unit && part.receipt.units > 0);
            let bounds = charged.filter_map(|part| {
                part.inline.clone().or_else(|| DebtBound::of(limits.with_id(part.receipt.bucket.limit)?))
            });
            let debt = actual.saturating_sub(*reserved);
            if let Some(exceeded) = bounds.filter(|bound| !bound.is_shadow).find(|bound| debt > bound.max_debt) {
                let DebtBound { limit, max_debt, .. } = exceeded;
                return Err(SettleReservationError::TooMuchDebt { limit, max_debt, unit: unit.clone() });
            }
        }
        Ok(())
    }

    /// Has no bucket charged more than its limit allows. Inline limits have set their bounds already. Limits in shadow refuse no settlement, and their buckets would be in debt for years
    /// once they are enforced.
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

/// Settlements of the other parts after the first was settled by an earlier request. Of its figures, that in the first part's unit is known.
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
