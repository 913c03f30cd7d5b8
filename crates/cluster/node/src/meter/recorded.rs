//! The ledger's key for a request, and what the meter has counted for a reservation.

use jiff::Timestamp;
use jiff::civil::date;
use serde::{Deserialize, Serialize};
use tollgate_ledger::{Crossing, Subject, UsageAmount, UsageKey};
use tollgate_limiter::{Algorithm, BucketId, Calendar, Costs, Entitlement, Limit, Unit};
use tollgate_router::request::Request;

use super::with_usage;
use crate::alerts::budget_labels::shown_value;

/// The estimates of a reservation in its limits with `record` or `warn_at`. They travel with it, so that any node can
/// replace them with the actual units.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct RecordedUnits(pub(super) Vec<Estimate>);

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Estimate {
    pub(super) unit: Unit,
    pub(super) units: u64,
    /// `None` without `record`.
    pub(super) key: Option<UsageKey>,
    /// For a shadow limit.
    pub(super) room: Option<Room>,
    /// With `warn_at`: all of its percentages, and the usage before the reservation.
    pub(super) crossing: Option<Crossing>,
}

/// The units that a shadow limit's bucket had left before a reservation.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Room {
    pub(super) bucket: (BucketId, Entitlement),
    pub(super) units: u64,
    /// False if the reservation did not fit, so that the bucket was not charged.
    pub(super) is_charged: bool,
}

/// What a settlement adds to the meter.
#[derive(Default)]
pub struct SettledUnits {
    /// The differences between the actual and the recorded units.
    pub corrections: Vec<(UsageKey, UsageAmount)>,
    /// The actual units that a shadow bucket has not been charged, although some of them fit.
    pub(super) straddling: Vec<((BucketId, Entitlement), u64, UsageKey)>,
    pub(super) crossings: Vec<Crossing>,
}

impl RecordedUnits {
    /// Returns whether no limit of the reservation has `record` or `warn_at`.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves the estimates of another reservation of the same call into these.
    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    /// Replaces the estimates. A unit that `actuals` omits is spent as reserved.
    pub fn settle(self, actuals: Costs<'_>) -> SettledUnits {
        let mut settled = SettledUnits::default();
        for Estimate { unit, units, key, room, crossing } in self.0 {
            let actual = actuals.of(&unit).unwrap_or(units);
            settled.crossings.extend(crossing.and_then(|before| {
                let used = before.warning.used.saturating_add(actual);
                with_usage(before, used, false)
            }));

            let Some(key) = key else { continue };
            let allowed = actual.checked_signed_diff(units).unwrap_or(i64::MAX);
            let overage = match room {
                None => 0,
                Some(room) if room.is_charged => actual.saturating_sub(room.units).try_into().unwrap_or(i64::MAX),
                Some(room) => {
                    settled
                        .straddling
                        .extend((room.units > 0 && actual > 0).then(|| (room.bucket, actual, key.clone())));
                    allowed
                }
            };
            let amount = UsageAmount { allowed, denied: 0, overage };
            settled.corrections.extend((amount != UsageAmount::default()).then_some((key, amount)));
        }
        settled
    }
}

/// The unit and the time zone of a [`Subject`] that names none.
pub const DEFAULT_USAGE_TERMS: [(&str, &str); 2] = [(Subject::UNIT, Unit::REQUESTS), (Subject::ZONE, "UTC")];

/// Returns the unit and the time zone in which a limit records, like [`DEFAULT_USAGE_TERMS`].
pub fn usage_terms(limit: &Limit) -> [(&'static str, &str); 2] {
    let zone = match limit.algorithm {
        Algorithm::FixedWindow(_, Some(Calendar { zone: Some(zone), .. })) => zone.name(),
        _ => "UTC",
    };
    [(Subject::UNIT, limit.unit.as_str()), (Subject::ZONE, zone)]
}

pub(super) fn usage_key(limit: &Limit, request: &Request<'_>, now_ms: i64) -> UsageKey {
    let labels = limit.groupings().map(|by| {
        let value = by.value(request.labels_for(limit)).unwrap_or_default();
        (by.label, shown_value(limit, by.label, &value).into_owned())
    });
    let terms = usage_terms(limit).into_iter().zip(DEFAULT_USAGE_TERMS);
    let terms = terms.filter(|(term, default)| term != default).map(|((name, value), _)| (name, value.to_owned()));
    let now = Timestamp::from_millisecond(now_ms).unwrap_or_default().to_zoned_datetime(limit.time_zone());
    let hour = now.start_of_day().map_or(0, |start| now.duration_since(&start).as_hours());
    UsageKey {
        limit: limit.name.to_string(),
        subject: Subject::new(labels.chain(terms), request.prefix),
        day: (now.date() - date(1970, 1, 1)).get_days(),
        hour: hour as u8,
    }
}
