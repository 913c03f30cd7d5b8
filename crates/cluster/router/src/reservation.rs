//! Reservations: proof of what an admitted request took, in the client's hands.
//!
//! The shards keep nothing of an open reservation. Its token holds what each bucket gave, signed by the cluster, so it can be settled on any
//! node and after any failover. One of its parts decides which settlement comes first, the one with the least key; the others follow it.
//! A reservation that took nothing has a part of nothing, for it to be settled only once.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Costs, Limit, LimitName, Receipt, Settlement, SettlementId, ShardTime, Unit};

use crate::request::permit_ttl_ns;

/// Units that an admitted request took.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Reservation {
    pub id: u128,
    /// Units that were reserved, by what they are.
    costs: Vec<(Unit, u64)>,
    pub parts: Vec<Part>,
}

/// Units that one bucket gave.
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
    /// The part of a reservation with this lifetime that a limit gave `at` a time.
    pub(crate) fn new(receipt: Receipt, limit: &Limit, at: ShardTime, ttl_ns: i64) -> Self {
        let inline = receipt.bucket.limit.is_inline().then(|| DebtBound::of(limit)).flatten();
        Self {
            receipt,
            unit: limit.unit.clone(),
            expires: Some(at.plus(permit_ttl_ns(limit).unwrap_or(ttl_ns))),
            inline,
        }
    }

    /// Nanoseconds from the decision until `expires`.
    pub(crate) fn ttl_ns(&self) -> Option<i64> {
        Some(self.expires?.since(self.receipt.taken()))
    }
}

/// Bound of the units that a settlement may charge to a bucket beyond what was reserved.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct DebtBound {
    pub limit: LimitName,
    pub max_debt: u64,
    /// True if a settlement of more is charged the bound, instead of being refused.
    pub is_shadow: bool,
}

impl DebtBound {
    /// The bound of a limit; `None` where a settlement charges nothing, as with permits.
    pub fn of(limit: &Limit) -> Option<Self> {
        let max_debt = limit.max_debt()?;
        Some(Self { limit: limit.name.clone(), max_debt, is_shadow: limit.shadow })
    }
}

/// Units of one kind that a reservation holds, and how many of them were really spent.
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
    /// The reservation of units that a request of these costs was given. Units whose names no limit can have are counted by none.
    pub fn new(id: u128, costs: Costs<'_>, parts: Vec<Part>) -> Self {
        let costs = costs.iter().filter_map(|(unit, cost)| Some((Unit::new(unit).ok()?, cost)));
        Self { id, costs: costs.collect(), parts }
    }

    /// Units of each kind that a request settles it at. Of those that `actuals` does not name, all that were reserved are spent.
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

    /// The settlement of each part by a request, at what was really spent; the part that decides comes first.
    pub fn settlements(&self, request: u128, spent: &[UnitsSpent]) -> Vec<PartSettlement> {
        let ttl_ns = self.parts.iter().filter_map(Part::ttl_ns).max();
        let settlement = |Part { receipt, unit, expires, inline }: &Part| {
            let of_unit = spent.iter().find(|spent| spent.unit == *unit);
            debug_assert!(of_unit.is_some(), "a bucket gave {unit} that nobody asked for");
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
