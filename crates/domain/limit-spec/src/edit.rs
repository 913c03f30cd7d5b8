//! Completes an edit that names only some fields of a limit, and tells whether an edit discards usage.

use std::collections::BTreeSet;

use tollgate_api::{Algorithm, FieldError, LimitDocument, Period, PeriodUnit};
use tollgate_limiter::Limit;

use crate::document_from_limit;

const MINUTE: Period = Period::new(1, PeriodUnit::Minute);
const THIRTY_DAYS: Period = Period::new(30, PeriodUnit::Day);
const MONTH: Period = Period::new(1, PeriodUnit::Month);

/// Returns whether `edit` keeps nothing of the limit `present`. A document with `prefix`, `match` or `by` is whole. So is
/// an edited copy of what `GET` returns, in which a deleted field must be gone.
pub fn is_whole_definition(edit: &LimitDocument, present: &Limit) -> bool {
    selects_requests(edit) || has_all_defaults(edit) && !selects_requests(&document_from_limit(present))
}

/// Returns the whole definition that `edit` gives to the limit `present`, with the fields that it omits.
pub fn completed_edit(edit: LimitDocument, present: &Limit) -> LimitDocument {
    if is_whole_definition(&edit, present) {
        return edit;
    }

    let stored = document_from_limit(present);
    let edit = LimitDocument { rate_by: edit.rate_by.or(stored.rate_by.clone()), ..edit };
    let edit = with_counting(edit, &stored, present);
    LimitDocument {
        prefix: stored.prefix,
        matches: stored.matches,
        by: stored.by,
        except: edit.except.or(stored.except),
        replaces: edit.replaces.or(stored.replaces),
        unit: edit.unit.or(stored.unit),
        anchor: edit.anchor.or(stored.anchor),
        lockout: edit.lockout.or(stored.lockout),
        record: edit.record.or(stored.record),
        warn_at: edit.warn_at.or(stored.warn_at),
        scope: edit.scope.or(stored.scope),
        max_debt: edit.max_debt.or(stored.max_debt),
        max_loss: edit.max_loss.or(stored.max_loss),
        consistency: edit.consistency.or(stored.consistency),
        on_unavailable: edit.on_unavailable.or(stored.on_unavailable),
        shadow: edit.shadow.or(stored.shadow),
        adaptive: edit.adaptive.or(stored.adaptive),
        shared_strict: edit.shared_strict.or(stored.shared_strict),
        slices: edit.slices.or(stored.slices),
        ..edit
    }
}

fn selects_requests(document: &LimitDocument) -> bool {
    document.prefix.is_some() || !document.matches.is_empty() || !document.by.is_empty()
}

/// Returns whether the document has every field that a response always has.
fn has_all_defaults(document: &LimitDocument) -> bool {
    let LimitDocument { algorithm, ttl, consistency, on_unavailable, shadow, .. } = document;
    algorithm.is_some() && ttl.is_some() && consistency.is_some() && on_unavailable.is_some() && shadow.is_some()
}

/// Completes the algorithm, and those of its parameters that the edited algorithm has too.
fn with_counting(mut edit: LimitDocument, stored: &LimitDocument, present: &Limit) -> LimitDocument {
    // As in a new limit, a burst makes a plain rate a token bucket, and a long period makes it a window.
    let was = stored.effective_algorithm();
    let plain = LimitDocument { algorithm: None, burst_limit: own_burst(present), ..stored.clone() };
    let has_period = edit.per.is_some() || edit.requests_per_minute.is_some();
    let follows_default = match was {
        Algorithm::SlidingWindow => edit.burst_limit.is_some(),
        Algorithm::TokenBucket => {
            has_period && !edit.is_ban() && plain.burst_limit.is_none() && plain.effective_algorithm() == was
        }
        Algorithm::FixedWindow | Algorithm::LeakyBucket | Algorithm::Concurrency => false,
    };
    let follows_default =
        follows_default || was == Algorithm::TokenBucket && edit.rate_by.is_some() && plain.burst_limit.is_none();
    let algorithm = if follows_default { edit.effective_algorithm() } else { edit.algorithm.unwrap_or(was) };
    edit.algorithm = Some(algorithm);

    match (was == Algorithm::Concurrency, algorithm == Algorithm::Concurrency) {
        (true, true) => with_permits(edit, stored),
        (false, false) => with_rate(edit, stored, present),
        _ => edit,
    }
}

fn with_permits(edit: LimitDocument, stored: &LimitDocument) -> LimitDocument {
    // A ban may be written with a period, which means nothing here.
    if edit.is_ban() {
        let (burst_limit, ttl) = (edit.burst_limit.or(stored.burst_limit), edit.ttl.or(stored.ttl));
        return LimitDocument { requests_per_minute: None, rate: Some(0), per: None, burst_limit, ttl, ..edit };
    }

    // `rate` and `per` are other names for `burst_limit` and `ttl`. Beside `ttl`, a rate per period is rejected.
    let ttl = edit.ttl.or(stored.ttl.filter(|_| edit.per.is_none() || edit.rate.is_some()));
    let permits = if edit.rate.is_some() || edit.burst_limit.is_some() { &edit } else { stored };
    LimitDocument { rate: permits.rate, burst_limit: permits.burst_limit, ttl, ..edit }
}

fn with_rate(mut edit: LimitDocument, stored: &LimitDocument, present: &Limit) -> LimitDocument {
    if edit.algorithm == Some(Algorithm::FixedWindow) && edit.calendar.is_none() && stored.calendar.is_some() {
        edit.calendar.clone_from(&stored.calendar);

        // In a document without a calendar, `1000/month` was read as 30 days.
        edit.per = edit.per.map(|per| if per == THIRTY_DAYS { MONTH } else { per });
    }
    if edit.requests_per_minute.is_none() {
        let per = stored.per.unwrap_or(MINUTE);
        edit.rate = edit.rate.or(stored.rate).or(stored.requests_per_minute);
        edit.per = edit.per.or(Some(if per == MONTH && edit.calendar.is_none() { THIRTY_DAYS } else { per }));
    }

    let has_burst = matches!(edit.algorithm, Some(Algorithm::TokenBucket | Algorithm::LeakyBucket));
    let burst = own_burst(present).filter(|_| has_burst);
    LimitDocument { burst_limit: edit.burst_limit.or(burst), ttl: edit.ttl.or(stored.ttl), ..edit }
}

/// Returns the limit's burst, unless it equals the rate. That is the default, which follows the rate.
fn own_burst(limit: &Limit) -> Option<u64> {
    let pace = limit.adaptive.as_deref().unwrap_or(&limit.algorithm).pace()?;
    (pace.burst() != pace.rate()).then_some(pace.burst())
}

/// Returns the field whose change gives the callers of `present` full buckets under `edited`, and the reason.
///
/// Until a cluster has finished its upgrade, `can_convert` is false: its shards cannot carry usage between a window and
/// a token bucket.
pub fn usage_loss(present: &Limit, edited: &Limit, can_convert: bool) -> Option<FieldError> {
    let (old, new) = (present.algorithm, edited.algorithm);
    let labels = |limit: &Limit| if limit.by.is_empty() { "no label".to_owned() } else { limit.by.join(" and ") };
    let (field, change) = if edited.is_ban {
        // The buckets wait unchanged for the limit to return.
        return None;
    } else if BTreeSet::from_iter(&present.by) != BTreeSet::from_iter(&edited.by) {
        ("by", format!("from {} to {}", labels(present), labels(edited)))
    } else if present.unit != edited.unit {
        ("unit", format!("from {} to {}", present.unit, edited.unit))
    } else if present.scope != edited.scope {
        ("scope", format!("to {}", if edited.is_regional() { "region" } else { "global" }))
    } else if old.is_of_permits() != new.is_of_permits() {
        ("algorithm", format!("from {} to {}", old.kind(), new.kind()))
    } else if !can_convert && old.needs_conversion_to(&new) {
        ("algorithm", format!("from {} to {} before the cluster's upgrade is finished", old.kind(), new.kind()))
    } else {
        return None;
    };
    Some(FieldError::new(field, format!("a change {change} resets the usage of `{}`", present.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit_from_document;

    fn document(fields: &str) -> LimitDocument {
        serde_saphyr::from_str(&format!("{{name: a, {fields}}}")).expect(fields)
    }

    fn limit(fields: &str) -> Limit {
        limit_from_document(&document(fields)).expect(fields)
    }

    #[test]
    fn an_edit_keeps_what_it_omits() {
        const KEPT: &str = "by: team, match: {endpoint: a}, except: {ip: 10.0.0.1}, replaces: b, unit: cost_micros, \
            scope: region, ttl: 1h, max_debt: 7, max_loss: 1, on_unavailable: deny, shadow: true, slices: {}";
        const MONTHLY: &str = "algorithm: fixed_window, calendar: Europe/Berlin";
        const PERMITS: &str = "algorithm: concurrency, ttl: 5s";
        for (kept, before, edit, after) in [
            (KEPT, "rate: 100/day", "rate: 300/day", "rate: 300/day"),
            ("adaptive: true, consistency: eventual", "rate: 5/s", "rate: 7", "rate: 7/s"),
            ("unit: tokens", "rate: 5/min", "per: 1h", "rate: 5/hour"),
            ("rate: 5/min", "shadow: true", "shadow: false", "shadow: false"),
            ("rate: 5/min", "except: {user: a}", "except: []", "except: []"),
            ("algorithm: token_bucket", "rate: 5/day", "requests_per_minute: 9", "rate: 9/min"),
            ("burst_limit: 2", "rate: 5/min", "rate: 9/min", "rate: 9/min"),
            ("rate: 5/min", "burst_limit: 2", "algorithm: fixed_window", "algorithm: fixed_window"),
            ("rate: 5/min", "shadow: false", "burst_limit: 2", "burst_limit: 2"),
            ("by: user", "rate: 10/s", "rate: 1000/day", "rate: 1000/day"),
            ("algorithm: sliding_window", "rate: 1000/day", "rate: 10/s", "rate: 10/s"),
            ("by: user", "rate: 0/s", "rate: 100/s", "rate: 100/s"),
            (MONTHLY, "rate: 5/month", "rate: 9/month", "rate: 9/month"),
            (MONTHLY, "rate: 5/month", "rate: 9/day", "rate: 9/day"),
            (MONTHLY, "rate: 5/month", "rate: 0", "rate: 0/month"),
            ("rate: 5/month", MONTHLY, "algorithm: sliding_window", "shadow: false"),
            (PERMITS, "burst_limit: 3", "rate: 4", "burst_limit: 4"),
            (PERMITS, "burst_limit: 3", "rate: 0/min", "burst_limit: 3, rate: 0"),
            (PERMITS, "burst_limit: 3, rate: 0", "burst_limit: 4", "burst_limit: 4"),
            (PERMITS, "burst_limit: 3, rate: 0", "shadow: true", "burst_limit: 3, rate: 0, shadow: true"),
        ] {
            let edited = completed_edit(document(edit), &limit(&format!("{kept}, {before}")));
            assert_eq!(limit_from_document(&edited), Ok(limit(&format!("{kept}, {after}"))), "{before} to {edit}");
        }
    }

    #[test]
    fn a_rate_per_period_is_not_read_as_permits() {
        let edited = completed_edit(document("rate: 100/min"), &limit("algorithm: concurrency, burst_limit: 3"));
        assert!(limit_from_document(&edited).is_err());
    }

    #[test]
    fn a_whole_definition_keeps_nothing() {
        let present = limit("rate: 5/s, unit: tokens, except: {user: a}");
        let copy = LimitDocument { except: None, ..document_from_limit(&present) };
        for whole in [copy, document("by: user, rate: 5/min")] {
            assert_eq!(completed_edit(whole.clone(), &present), whole);
        }
    }

    #[test]
    fn usage_is_lost_only_if_the_buckets_or_their_units_change() {
        let present = limit("by: [user, ip], rate: 5/day");
        for (fields, can_convert, expected) in [
            ("by: [ip, user], rate: 9/s, match: {endpoint: a}", true, None),
            ("by: [user, ip], rate: 9/s", false, Some("algorithm")),
            ("by: [org, ip], rate: 5/day", true, Some("by")),
            ("by: [org, ip], rate: 0", true, None),
            ("by: [user, ip], rate: 5/day, unit: tokens", true, Some("unit")),
            ("by: [user, ip], rate: 5/day, scope: region", true, Some("scope")),
            ("by: [user, ip], algorithm: concurrency, burst_limit: 5", true, Some("algorithm")),
        ] {
            let loss = usage_loss(&present, &limit(fields), can_convert);
            assert_eq!(loss.as_ref().map(|loss| loss.field.as_str()), expected, "{fields}");
        }
    }
}
