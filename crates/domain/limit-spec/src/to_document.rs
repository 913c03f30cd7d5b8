//! Converts a limit back into its document.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::value::{Error as ValueError, SeqDeserializer};
use tollgate_api::{LabelPatterns, LimitDocument, LimitScope, Period, PeriodUnit, Share, SlicesDocument};
use tollgate_limiter::{
    Algorithm, CalendarUnit, ClientSlices, Consistency, Limit, OnUnavailable, Pace, Pattern, RateBy, Selector, Zone,
};

use super::{DAY_NS, MINUTE_NS, SECOND_NS, UTC};

/// Converts `limit` to a document with explicit defaults. [`limit_from_document`](crate::limit_from_document) is the
/// inverse.
pub fn document_from_limit(limit: &Limit) -> LimitDocument {
    let document = LimitDocument {
        name: limit.name.to_string(),
        prefix: limit.prefix.clone(),
        matches: conditions_of(&limit.selectors),
        except: listed(limit.exceptions.iter().map(|exception| conditions_of(exception))),
        replaces: listed(limit.replaces.iter().map(ToString::to_string)),
        unit: limit.unit.shared().map(|unit| unit.to_string()),
        by: limit.by.clone(),
        scope: limit.is_regional().then_some(LimitScope::Region),
        rate_by: limit
            .rate_by
            .as_deref()
            .cloned()
            .map(|RateBy { label, values, .. }| tollgate_api::RateBy { label, values }),
        anchor: limit.anchor.clone(),
        lockout: limit.lockout.map(|lockout| lockout.durations_ns().map(period_of).collect()),
        record: limit.record.then_some(true),
        warn_at: listed(limit.warn_at.iter().copied().map(u64::from)),
        ttl: Some(period_of(limit.reservation_ttl_ns)),
        max_debt: limit.max_debt,
        max_loss: limit.max_loss,
        consistency: Some(consistency_document(limit.consistency)),
        on_unavailable: Some(on_unavailable_document(limit.on_unavailable)),
        shadow: Some(limit.shadow),
        adaptive: limit.adaptive.is_some().then_some(true),
        shared_strict: limit.is_shared.then_some(true),
        slices: limit.slices.map(slices_document),
        ..LimitDocument::default()
    };

    let document = with_algorithm(document, limit.adaptive.as_deref().copied().unwrap_or(limit.algorithm));
    if limit.is_ban || limit.rate_by.as_ref().is_some_and(|by| by.fallback == 0) { banned(document) } else { document }
}

fn slices_document(ClientSlices { max_permille, ttl_ns }: ClientSlices) -> SlicesDocument {
    SlicesDocument { max_share: Share::of_permille(max_permille), ttl: period_of(ttl_ns) }
}

/// The same document with a rate of 0.
fn banned(document: LimitDocument) -> LimitDocument {
    let requests_per_minute = document.requests_per_minute.map(|_| 0);
    let rate = if requests_per_minute.is_none() { Some(0) } else { None };
    LimitDocument { requests_per_minute, rate, ..document }
}

fn with_algorithm(document: LimitDocument, algorithm: Algorithm) -> LimitDocument {
    use tollgate_api::Algorithm as Written;
    match algorithm {
        Algorithm::TokenBucket(pace) => with_pace(document, Written::TokenBucket, pace),
        Algorithm::LeakyBucket(pace) => with_pace(document, Written::LeakyBucket, pace),
        Algorithm::SlidingWindow(quota) => with_rate(
            LimitDocument { algorithm: Some(Written::SlidingWindow), ..document },
            quota.units(),
            quota.window_ns(),
        ),
        Algorithm::FixedWindow(quota, None) => with_rate(
            LimitDocument { algorithm: Some(Written::FixedWindow), ..document },
            quota.units(),
            quota.window_ns(),
        ),
        Algorithm::FixedWindow(quota, Some(calendar)) => LimitDocument {
            algorithm: Some(Written::FixedWindow),
            rate: Some(quota.units()),
            per: Some(period_of_calendar(calendar.unit)),
            calendar: Some(tollgate_api::Calendar(calendar.zone.map_or(UTC, Zone::name).to_owned())),
            ..document
        },
        // The permit lifetime equals the reservation's `ttl`, which is already set.
        Algorithm::Concurrency { permits, .. } => {
            LimitDocument { algorithm: Some(Written::Concurrency), burst_limit: Some(permits), ..document }
        }
    }
}

fn with_pace(document: LimitDocument, algorithm: tollgate_api::Algorithm, pace: Pace) -> LimitDocument {
    let document = LimitDocument { algorithm: Some(algorithm), burst_limit: Some(pace.burst()), ..document };
    with_rate(document, pace.rate(), pace.per_ns())
}

fn with_rate(document: LimitDocument, units: u64, per_ns: i64) -> LimitDocument {
    if per_ns == MINUTE_NS {
        LimitDocument { requests_per_minute: Some(units), ..document }
    } else {
        LimitDocument { rate: Some(units), per: Some(period_of(per_ns)), ..document }
    }
}

/// Expresses a duration in the largest unit that divides it evenly. Documents have millisecond resolution, so no
/// precision is lost.
fn period_of(length_ns: i64) -> Period {
    let units = [
        (PeriodUnit::Week, 7 * DAY_NS),
        (PeriodUnit::Day, DAY_NS),
        (PeriodUnit::Hour, 60 * MINUTE_NS),
        (PeriodUnit::Minute, MINUTE_NS),
        (PeriodUnit::Second, SECOND_NS),
    ];
    let largest = units.into_iter().find(|(_, unit_ns)| length_ns % unit_ns == 0);
    let (unit, unit_ns) = largest.unwrap_or((PeriodUnit::Millisecond, SECOND_NS / 1000));
    Period::new(length_ns.unsigned_abs() / unit_ns.unsigned_abs(), unit)
}

fn period_of_calendar(unit: CalendarUnit) -> Period {
    let unit = match unit {
        CalendarUnit::Day => PeriodUnit::Day,
        CalendarUnit::Week => PeriodUnit::Week,
        CalendarUnit::Month => PeriodUnit::Month,
    };
    Period::new(1, unit)
}

fn consistency_document(consistency: Consistency) -> tollgate_api::Consistency {
    match consistency {
        Consistency::Exact => tollgate_api::Consistency::Exact,
        Consistency::Eventual => tollgate_api::Consistency::Eventual,
    }
}

fn on_unavailable_document(on_unavailable: OnUnavailable) -> tollgate_api::OnUnavailable {
    match on_unavailable {
        OnUnavailable::Error => tollgate_api::OnUnavailable::Error,
        OnUnavailable::Local => tollgate_api::OnUnavailable::Local,
        OnUnavailable::Deny => tollgate_api::OnUnavailable::Deny,
        OnUnavailable::Allow => tollgate_api::OnUnavailable::Allow,
    }
}

/// Collects a list, which is omitted if it is empty.
fn listed<T>(entries: impl ExactSizeIterator<Item = T>) -> Option<Vec<T>> {
    (entries.len() > 0).then(|| entries.collect())
}

fn conditions_of(selectors: &[Selector]) -> BTreeMap<String, LabelPatterns> {
    selectors.iter().map(|selector| (selector.label.clone(), patterns_of(selector))).collect()
}

fn patterns_of(selector: &Selector) -> LabelPatterns {
    let texts = selector.any_of.iter().map(Pattern::as_str);
    LabelPatterns::deserialize(SeqDeserializer::<_, ValueError>::new(texts))
        .expect("every selector has at least one pattern")
}
