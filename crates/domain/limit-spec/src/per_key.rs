//! Validates the fields by which a limit treats its keys differently: `rate_by`, `anchor`, `lockout`, `record` and
//! `warn_at`.

use std::collections::BTreeSet;

use tollgate_api::{Consistency, FieldError, LimitDocument, OnUnavailable};
use tollgate_limiter::{Algorithm, Calendar, CalendarUnit, Grouping, Limit, Lockout, MAX_UNITS, RateBy};

use crate::{MINUTE_NS, field_error, length_ns};

const MAX_WARNINGS: usize = 8;

/// Rejects these fields beside an algorithm that lacks them, or a setting that decides without the bucket's leader.
pub(crate) fn check_combination(document: &LimitDocument, algorithm: Algorithm) -> Result<(), FieldError> {
    let (has_rate_by, has_anchor) = (document.rate_by.is_some(), document.anchor.is_some());
    if has_rate_by && !matches!(algorithm, Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..)) {
        return Err(FieldError::new(
            "rate_by",
            "needs a `sliding_window` or a `fixed_window`, which have no `burst_limit`",
        ));
    }
    if has_anchor && !matches!(algorithm, Algorithm::FixedWindow(_, Some(Calendar { unit: CalendarUnit::Month, .. }))) {
        return Err(FieldError::new(
            "anchor",
            "needs a calendar month, such as `algorithm: fixed_window, rate: 1000/month, calendar: utc`",
        ));
    }
    if document.anchor.as_ref().is_some_and(|anchor| anchor.parse::<u64>().is_ok()) {
        return Err(FieldError::new(
            "anchor",
            "must name the label that holds each caller's day, such as `billing_day`",
        ));
    }

    let labels =
        [("rate_by.label", document.rate_by.as_ref().map(|by| &by.label)), ("anchor", document.anchor.as_ref())];
    for (field, label) in labels.into_iter().filter_map(|(field, label)| Some((field, label?))) {
        // With nothing else in `by`, the label names the caller, as in a list of customers and their rates.
        let is_key = document.by.len() > 1 && document.by.iter().any(|by| Grouping::new(by).label == label);
        if is_key {
            return Err(FieldError::new(
                field,
                format!(
                    "`{label}` is also in `by`, so each change of it would start an empty bucket: remove it from `by`"
                ),
            ));
        }
    }

    let conflicts = [
        ("`slices`", document.slices.is_some()),
        ("`shared_strict`", document.shared_strict == Some(true)),
        ("`on_unavailable: local`", document.on_unavailable == Some(OnUnavailable::Local)),
    ];
    let fields = [("rate_by", has_rate_by), ("anchor", has_anchor), ("lockout", !document.lockouts().is_empty())];
    if let Some((field, conflict)) = first(&fields).zip(first(&conflicts)) {
        return Err(FieldError::new(
            field,
            format!("cannot be combined with {conflict}, which decides without the bucket's leader"),
        ));
    }
    if let Some((field, conflict)) = first(&metered_fields(document)).zip(first(&conflicts[..2])) {
        return Err(FieldError::new(
            field,
            format!("cannot be combined with {conflict}, which decides outside the nodes"),
        ));
    }
    if has_rate_by && document.adaptive == Some(true) {
        return Err(FieldError::new("rate_by", "cannot be combined with `adaptive`, which would lower only `rate`"));
    }
    if has_anchor && document.consistency == Some(Consistency::Eventual) {
        return Err(FieldError::new("anchor", "needs `consistency: exact`"));
    }
    Ok(())
}

/// Rejects a lockout on a limit whose denials are not final.
pub(crate) fn check_lockout(limit: &Limit) -> Result<(), FieldError> {
    let problem = match limit.lockout {
        Some(_) if limit.is_budget() => {
            "cannot be set on a budget, whose denials also make a call ask for fewer tokens"
        }
        Some(_) if limit.shadow && limit.record => {
            "cannot be combined with `shadow` and `record`: a block is no overage"
        }
        _ => return Ok(()),
    };
    Err(FieldError::new("lockout", problem))
}

/// Checks a limit for a cluster without job groups, which has no ledger.
///
/// # Errors
/// Fails if the limit has `record` or `warn_at`.
pub fn check_without_ledger(document: &LimitDocument) -> Result<(), FieldError> {
    let problem = "needs the ledger, which a cluster with `jobs.groups: 0` does not have";
    first(&metered_fields(document)).map_or(Ok(()), |field| Err(FieldError::new(field, problem)))
}

fn metered_fields(document: &LimitDocument) -> [(&'static str, bool); 2] {
    [("record", document.record == Some(true)), ("warn_at", !document.warning_percentages().is_empty())]
}

/// Returns the first name whose flag is set.
fn first(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    flags.iter().find(|(_, is_set)| *is_set).map(|(name, _)| *name)
}

pub(crate) fn rate_by_of(document: &LimitDocument) -> Result<Option<RateBy>, FieldError> {
    let Some(tollgate_api::RateBy { label, values }) = document.rate_by.clone() else { return Ok(None) };
    if let Some((value, _)) = values.iter().flatten().find(|(_, units)| **units > MAX_UNITS) {
        return Err(FieldError::new(format!("rate_by.values.{value}"), format!("must be at most {MAX_UNITS}")));
    }
    Ok(Some(RateBy { label, values, fallback: document.rate.or(document.requests_per_minute).unwrap_or_default() }))
}

pub(crate) fn warn_at_of(document: &LimitDocument, algorithm: Algorithm) -> Result<Vec<u8>, FieldError> {
    let written = document.warning_percentages();
    let valid =
        written.iter().filter_map(|percentage| u8::try_from(*percentage).ok().filter(|it| (1..=100).contains(it)));
    let is_window = matches!(algorithm, Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..));
    let percentages = Vec::from_iter(valid.clone().collect::<BTreeSet<_>>());
    let problem = if valid.count() < written.len() {
        "must have percentages from 1 to 100, such as `[80, 100]`".to_owned()
    } else if written.len() > MAX_WARNINGS {
        format!("has {} percentages, at most {MAX_WARNINGS} are allowed", written.len())
    } else if written.is_empty() || is_window && algorithm.window_ns() >= MINUTE_NS {
        return Ok(percentages);
    } else {
        "needs a `sliding_window` or a `fixed_window` of at least a minute".to_owned()
    };
    Err(FieldError::new("warn_at", problem))
}

pub(crate) fn lockout_of(document: &LimitDocument) -> Result<Option<Lockout>, FieldError> {
    let durations_ns: Vec<_> =
        document.lockouts().iter().map(|duration| length_ns("lockout", *duration)).collect::<Result<_, _>>()?;
    (!durations_ns.is_empty()).then(|| Lockout::new(&durations_ns).map_err(field_error)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{completed_edit, document_from_limit, limit_from_document};

    const MONTH: &str = "algorithm: fixed_window, rate: 1000/month, calendar: utc";
    const PLANS: &str = "rate_by: {label: plan, values: {pro: 5000, trial: 50, closed: 0}}";

    fn document(yaml: &str) -> LimitDocument {
        serde_saphyr::from_str(&format!("{{name: n, {yaml}}}")).unwrap_or_else(|error| panic!("{yaml}: {error}"))
    }

    #[test]
    fn the_fields_survive_a_round_trip_and_an_edit_of_the_rate() {
        let limit =
            limit_from_document(&document(&format!("{MONTH}, {PLANS}, anchor: day, lockout: [15m, 24h]"))).unwrap();
        assert_eq!(limit_from_document(&document_from_limit(&limit)).as_ref(), Ok(&limit));

        // A rate of 0 denies only the requests without a plan.
        let edited = limit_from_document(&completed_edit(document("rate: 0"), &limit)).unwrap();
        let quota = |plan| edited.entitlement(|_| Some(plan)).quota;
        assert_eq!((edited.is_ban, quota("pro"), quota("other")), (false, Some(5000), Some(0)));
        assert_eq!((&edited.anchor, edited.lockout), (&limit.anchor, limit.lockout));
        assert_eq!(limit_from_document(&document_from_limit(&edited)), Ok(edited));
    }

    #[test]
    fn a_plain_rate_with_plans_is_a_window_that_loses_a_tenth_of_the_smallest() {
        let limit = limit_from_document(&document(&format!("rate: 100/s, {PLANS}"))).unwrap();
        assert_eq!((limit.algorithm.kind(), limit.max_loss()), ("sliding_window", Some(4)));

        let present = limit_from_document(&document("rate: 100/s")).unwrap();
        assert_eq!(limit_from_document(&completed_edit(document(PLANS), &present)), Ok(limit));
    }

    #[test]
    fn a_field_that_would_be_ignored_is_rejected() {
        for (yaml, field) in [
            (format!("rate: 5/s, burst_limit: 9, {PLANS}"), "rate_by"),
            (format!("rate: 0, {PLANS}"), "per"),
            (format!("rate: 5/min, {PLANS}, adaptive: true"), "rate_by"),
            (format!("rate: 5/min, {PLANS}, on_unavailable: local"), "rate_by"),
            (format!("rate: 500/min, {PLANS}, max_loss: 6"), "max_loss"),
            (format!("rate: 5/min, {PLANS}, by: [customer, plan]"), "rate_by.label"),
            ("rate: 5/min, rate_by: {label: plan, values: {}}".to_owned(), "rate_by.values"),
            ("rate: 5/min, rate_by: {label: plan, values: {'pro*': 9}}".to_owned(), "rate_by.values"),
            ("rate: 5/min, rate_by: {label: plan, values: {pro: 9007199254740993}}".to_owned(), "rate_by.values.pro"),
            ("rate: 1000/month, anchor: day".to_owned(), "anchor"),
            ("algorithm: fixed_window, rate: 9/day, calendar: utc, anchor: day".to_owned(), "anchor"),
            (format!("{MONTH}, anchor: '15'"), "anchor"),
            (format!("{MONTH}, anchor: day, max_loss: 1"), "max_loss"),
            (format!("{MONTH}, anchor: day, consistency: eventual"), "anchor"),
            ("rate: 5/min, lockout: 31d".to_owned(), "lockout"),
            ("rate: 5/min, lockout: [1m, 0s]".to_owned(), "lockout"),
            ("rate: 5/min, lockout: [1m, 1m, 1m, 1m, 1m, 1m, 1m, 1m, 1m]".to_owned(), "lockout"),
            ("rate: 5/min, lockout: 1m, slices: {}".to_owned(), "lockout"),
        ] {
            assert_eq!(
                limit_from_document(&document(&yaml)).map_err(|error| error.field),
                Err(field.to_owned()),
                "{yaml}"
            );
        }
    }
}
