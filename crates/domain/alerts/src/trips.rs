//! Attributes circuit breaker trips to endpoints. Samples only count trips, but the replicated state names them.

use std::collections::BTreeMap;

use crate::{Labels, Readings, Signal, Values};

/// How long a trip counts.
const MINUTE_MS: i64 = 60_000;

/// How long samples and history may disagree, because they reach the evaluator at different times.
const LAG_MS: i64 = 10_000;

/// A breaker closes only after a probe. If no call comes for this long, its endpoint is no longer in use.
const ABANDONED_AFTER_MS: i64 = 60 * MINUTE_MS;

/// The opening of a circuit breaker.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Trip {
    /// The breaker's lane, as `prefix:endpoint`.
    pub lane: String,
    /// Unix milliseconds, on the clock of the node that opened it.
    pub at_ms: i64,
}

/// The trips of the history and of the last minute, which is at most one history per evaluation.
#[derive(Debug, Default)]
pub struct RecentTrips {
    /// When the evaluator first saw each trip, which does not depend on another node's clock.
    seen_ms: BTreeMap<Trip, i64>,
    has_started: bool,
    /// Since when samples have counted trips while the history had none.
    unnamed_since_ms: Option<i64>,
}

impl RecentTrips {
    /// Sets [`Readings::trips`] from the trips in the cluster's `history`, and from the lanes whose breaker is `open` or
    /// half-open, each with the end of that state.
    pub fn attribute(&mut self, history: &[Trip], open: &[(String, i64)], readings: &mut Readings, now_ms: i64) {
        let is_recent = |seen_ms: i64| now_ms.saturating_sub(seen_ms) < MINUTE_MS;
        self.seen_ms.retain(|trip, seen_ms| is_recent(*seen_ms) || history.contains(trip));
        for trip in history {
            let seen_ms = if self.has_started { now_ms } else { trip.at_ms.min(now_ms) };
            self.seen_ms.entry(trip.clone()).or_insert(seen_ms);
        }
        self.has_started = true;

        let mut values = Values::new();
        for (trip, _) in self.seen_ms.iter().filter(|(_, seen_ms)| is_recent(**seen_ms)) {
            *values.entry(labels_of(&trip.lane)).or_default().get_or_insert(0.0) += 1.0;
        }

        // A breaker that could not be replicated must still raise an alert.
        let total = readings.values.get(&Signal::CircuitTrips).and_then(|values| *values.get(&Labels::new())?);
        let is_unnamed = values.is_empty() && total.is_some_and(|total| total > 0.0);
        self.unnamed_since_ms = is_unnamed.then(|| self.unnamed_since_ms.unwrap_or(now_ms));
        if self.unnamed_since_ms.is_some_and(|since_ms| now_ms - since_ms >= LAG_MS) {
            values.insert(Labels::new(), total);
        }

        for (lane, _) in open.iter().filter(|(_, until_ms)| now_ms.saturating_sub(*until_ms) < ABANDONED_AFTER_MS) {
            values.entry(labels_of(lane)).or_insert(Some(1.0));
        }
        readings.trips = Some(values);
    }
}

fn labels_of(lane: &str) -> Labels {
    let (prefix, endpoint) = lane.rsplit_once(':').unwrap_or(("", lane));
    [("prefix".to_owned(), prefix.to_owned()), ("endpoint".to_owned(), endpoint.to_owned())].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trip_counts_for_a_minute_despite_clock_skew_and_an_unreplicated_one_has_no_labels() {
        let history = [("app:old", -MINUTE_MS), ("app:a:b", -3_600_000), ("app:a:b", 3_600_000)]
            .map(|(lane, at_ms)| Trip { lane: lane.to_owned(), at_ms });
        let named = |count| format!(r#"{{{{"endpoint": "b", "prefix": "app:a"}}: Some({count}.0)}}"#);
        let mut trips = RecentTrips::default();
        for (now_ms, known, total, expected) in [
            (0, 1, 0.0, "{}"),
            (1_000, 2, 0.0, &named(1)),
            (2_000, 3, 2.0, &named(2)),
            (61_000, 3, 2.0, &named(1)),
            (62_000, 3, 1.0, "{}"),
            (72_000, 3, 1.0, "{{}: Some(1.0)}"),
            (73_000, 3, 0.0, "{}"),
        ] {
            let mut readings = Readings::default();
            readings.values.insert(Signal::CircuitTrips, [(Labels::new(), Some(total))].into());
            trips.attribute(&history[..known], &[], &mut readings, now_ms);
            assert_eq!(format!("{:?}", readings.trips.expect("they are set")), expected, "at {now_ms}");
        }
    }
}
