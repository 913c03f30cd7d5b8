//! Reservations: client-held proof of the units that an admitted request acquired.
//!
//! Shards store nothing about an open reservation. Its signed token lists the units from each bucket, so any node can
//! settle it, even after a failover. The part with the smallest key decides which settlement wins, and the other parts
//! follow it. A reservation without units gets an empty part, so that it too is settled only once.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Costs, Limit, LimitName, Receipt, Settlement, SettlementId, ShardTime, Unit};

use crate::request::permit_ttl_ns;

/// Units that an admitted request took.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Reservation {
    pub id: u128,
    /// The reserved amount of each unit.
    costs: Vec<(Unit, u64)>,
    pub parts: Vec<Part>,
}

/// The units reserved from one bucket.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Part {
    pub receipt: Receipt,
    /// The unit that the bucket's limit counts.
    pub unit: Unit,
    /// End of the reservation, or the first expiry of a permit, on the shard's clock; `None` if that clock could not be read.
    pub expires: Option<ShardTime>,
    /// Bound of the debt at an inline limit. Those of other limits are looked up when the reservation is settled.
    pub inline: Option<DebtBound>,
}

impl Part {
    /// Creates the part that `limit` admitted at time `at`, for a reservation with lifetime `ttl_ns`.
    pub(crate) fn new(receipt: Receipt, limit: &Limit, at: ShardTime, ttl_ns: i64) -> Self {
        let inline = receipt.bucket.limit.is_inline().then(|| DebtBound::of(limit)).flatten();
        Self {
            receipt,
            unit: limit.unit.clone(),
            expires: Some(at.plus(permit_ttl_ns(limit).unwrap_or(ttl_ns))),
            inline,
        }
    }

    /// The units that the actual costs leave unused; `None` if they exceed the reservation.
    pub(crate) fn unused(&self, actuals: Costs<'_>) -> Option<u64> {
        actuals.of(&self.unit).map_or(Some(0), |actual| self.receipt.units.checked_sub(actual))
    }

    /// Nanoseconds from the decision until `expires`.
    pub(crate) fn ttl_ns(&self) -> Option<i64> {
        Some(self.expires?.since(self.receipt.taken()))
    }
}

/// Maximum units that a settlement may charge to a bucket beyond the reserved amount.
///
/// Only `max_debt` is read. The other fields belong to the layout of the tokens that clients hold.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct DebtBound {
    pub limit: LimitName,
    pub max_debt: u64,
    pub is_shadow: bool,
}

impl DebtBound {
    /// The bound of a limit; `None` where a settlement charges nothing, as with permits.
    pub fn of(limit: &Limit) -> Option<Self> {
        let max_debt = limit.max_debt()?;
        Some(Self { limit: limit.name.clone(), max_debt, is_shadow: limit.shadow })
    }
}

/// The reserved and actual amounts of one unit.
#[derive(Clone, Debug)]
pub struct UnitsSpent {
    pub unit: Unit,
    pub reserved: u64,
    pub actual: u64,
}

/// The settlement of one part.
#[derive(Clone, Debug)]
pub struct PartSettlement {
    pub unit: Unit,
    pub settlement: Settlement,
}

impl Reservation {
    /// Creates the reservation for a request with these costs. Drops invalid unit names, which no limit can count.
    pub fn new(id: u128, costs: Costs<'_>, parts: Vec<Part>) -> Self {
        let costs = costs.iter().filter_map(|(unit, cost)| Some((Unit::new(unit).ok()?, cost)));
        Self { id, costs: costs.collect(), parts }
    }

    /// Pairs each reserved unit with its actual usage. A unit missing from `actuals` counts as fully spent.
    pub fn spent(&self, actuals: Costs<'_>) -> Vec<UnitsSpent> {
        let spent = |(unit, reserved): &(Unit, u64)| UnitsSpent {
            unit: unit.clone(),
            reserved: *reserved,
            actual: actuals.of(unit).unwrap_or(*reserved),
        };
        self.costs.iter().map(spent).collect()
    }

    /// The parts that hold permits.
    pub(crate) fn permits(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.receipt.is_of_permit())
    }

    /// Returns each part's settlement at the actual usage. The deciding part comes first.
    pub fn settlements(&self, request: u128, spent: &[UnitsSpent]) -> Vec<PartSettlement> {
        let ttl_ns = self.parts.iter().filter_map(Part::ttl_ns).max();
        let settlement = |Part { receipt, unit, expires, inline }: &Part| {
            let of_unit = spent.iter().find(|spent| spent.unit == *unit);
            debug_assert!(
                of_unit.is_some() || receipt.units == 0,
                "a part holds {unit}, which the request did not reserve"
            );
            // An expired permit must not keep the other parts from being settled.
            let extended = ttl_ns.filter(|_| receipt.is_of_permit()).map(|ttl_ns| receipt.taken().plus(ttl_ns));
            let settlement = Settlement {
                id: SettlementId::new(self.id, receipt.bucket.key),
                receipt: *receipt,
                actual: of_unit.map_or(receipt.units, |spent| spent.actual),
                expires: extended.or(*expires),
                request,
                follows: false,
                max_debt: inline.as_ref().map_or(u64::MAX, |bound| bound.max_debt),
                inline: None,
            };
            PartSettlement { unit: unit.clone(), settlement }
        };

        let mut settlements: Vec<_> = self.parts.iter().map(settlement).collect();
        settlements.sort_by_key(|part| part.settlement.receipt.bucket.key);
        settlements
    }
}
