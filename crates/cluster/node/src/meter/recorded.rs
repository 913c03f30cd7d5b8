//! The ledger's key for a request, and the units that were recorded for a reservation.

use jiff::Timestamp;
use jiff::civil::date;
use serde::{Deserialize, Serialize};
use tollgate_ledger::{Subject, UsageAmount, UsageKey};
use tollgate_limiter::{Costs, Limit, Unit};
use tollgate_router::request::Request;
use tollgate_router::verdict::Verdict;

use crate::alerts::budget_labels::shown_value;

/// The estimates that were recorded for a reservation. They travel with it, so that any node can correct them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct RecordedUnits(Vec<Estimate>);

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct Estimate {
    key: UsageKey,
    unit: Unit,
    units: u64,
    is_overage: bool,
}

impl RecordedUnits {
    pub(super) fn new(request: &Request<'_>, verdict: &Verdict, now_ms: impl Fn() -> i64) -> Self {
        let recorded = verdict.limits.iter().filter(|it| it.limit.record && !it.limit.algorithm.is_of_permits());
        let estimates = recorded.map(|decided| Estimate {
            key: usage_key(&decided.limit, request, now_ms()),
            unit: decided.limit.unit.clone(),
            units: request.costs.of(&decided.limit.unit).unwrap_or(0),
            is_overage: !decided.allowed,
        });
        Self(estimates.collect())
    }

    /// Returns whether no limit of the reservation has `record`.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves the estimates of another reservation of the same call into these.
    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    /// Returns the differences between the actual and the recorded units.
    pub fn corrections(self, actuals: Costs<'_>) -> impl Iterator<Item = (UsageKey, UsageAmount)> {
        self.0.into_iter().filter_map(move |Estimate { key, unit, units, is_overage }| {
            let allowed = actuals.of(&unit)?.checked_signed_diff(units).filter(|difference| *difference != 0)?;
            Some((key, UsageAmount { allowed, denied: 0, overage: if is_overage { allowed } else { 0 } }))
        })
    }
}

pub(super) fn usage_key(limit: &Limit, request: &Request<'_>, now_ms: i64) -> UsageKey {
    let labels = limit.groupings().map(|by| {
        let value = by.value(|name| request.label(name)).unwrap_or_default();
        (by.label, shown_value(limit, by.label, &value).into_owned())
    });
    let now = Timestamp::from_millisecond(now_ms).unwrap_or_default().to_zoned_datetime(limit.time_zone());
    let hour = now.start_of_day().map_or(0, |start| now.duration_since(&start).as_hours());
    UsageKey {
        limit: limit.name.to_string(),
        subject: Subject::new(labels, request.prefix),
        day: (now.date() - date(1970, 1, 1)).get_days(),
        hour: hour as u8,
    }
}
