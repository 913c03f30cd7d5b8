//! Validates limit documents and converts them to and from the limiter's types.
//!
//! This crate alone applies defaults and checks field combinations. A limit therefore means the same in the
//! configuration file and in `PUT /v1/limits/{name}`, and the output of a `GET` is valid input for a `PUT`.
#![warn(missing_docs)]

mod edit;
mod meaning;
mod per_key;
mod to_document;

use std::collections::BTreeMap;

use tollgate_api::{FieldError, LabelPatterns, LimitDocument, Period, PeriodUnit, SlicesDocument, TierDocument};
use tollgate_limiter::{
    Algorithm, Calendar, CalendarUnit, ClientSlices, Consistency, Limit, LimitError, LimitName, MAX_UNITS,
    OnUnavailable, Pace, Pattern, Quota, RateBy, Region, Scope, Selector, Unit, Zone,
};

pub use edit::{completed_edit, is_whole_definition, usage_loss};
pub use meaning::{Doubt, check_meaning, check_replaces, doubts};
pub use per_key::check_without_ledger;
pub use to_document::document_from_limit;

/// Default maximum number of distinct inline limits.
pub const DEFAULT_INLINE_LIMITS: u32 = 10_000;

const SECOND_NS: i64 = 1_000_000_000;
const MINUTE_NS: i64 = 60 * SECOND_NS;
const DAY_NS: i64 = 86_400 * SECOND_NS;

/// Default lifetime of an unreleased permit. It matches a typical request timeout.
const DEFAULT_PERMIT_TTL_NS: i64 = MINUTE_NS;
/// Minimum lifetime of a reservation. A shorter one would leave no time to retry a settlement.
const MIN_RESERVATION_TTL_NS: i64 = SECOND_NS;
/// Minimum and maximum lifetime of a slice.
const MIN_SLICE_NS: i64 = 10_000_000;
const MAX_SLICE_NS: i64 = 5 * SECOND_NS;
/// Maximum lifetime of a reservation or permit. One that is still open after a week has been abandoned.
const MAX_TTL_NS: i64 = 7 * DAY_NS;

/// The `calendar` value for Coordinated Universal Time.
const UTC: &str = "utc";
/// Maximum number of characters of an unknown time zone to quote in an error.
const MAX_SHOWN_ZONE: usize = 64;

/// The label that selects a request's tier.
const TIER_LABEL: &str = "tier";
/// The label that a tier's buckets are keyed by.
const USER_LABEL: &str = "user";

/// Validates `document` and converts it to a limit.
///
/// # Errors
/// Returns the first field that is missing, out of range, or in conflict with another. The error suggests a fix.
pub fn limit_from_document(document: &LimitDocument) -> Result<Limit, FieldError> {
    named_limit(LimitName::new(document.name.as_str()).map_err(field_error)?, document)
}

/// Validates `document` and converts it to an inline limit.
///
/// # Errors
/// See [`limit_from_document`].
pub fn inline_limit_from_document(document: &LimitDocument) -> Result<Limit, FieldError> {
    let name = match document.name.as_str() {
        "" => LimitName::inline(),
        name => LimitName::named_inline(name).map_err(field_error)?,
    };
    let limit = named_limit(name, document)?;
    Ok(Limit { is_default_window: document.algorithm.is_none() && limit.algorithm.pace().is_none(), ..limit })
}

fn max_loss_of(
    document: &LimitDocument,
    algorithm: Algorithm,
    rate_by: Option<&RateBy>,
) -> Result<Option<u64>, FieldError> {
    let (most, reason) = match algorithm {
        Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => (0, "this algorithm commits every unit first"),
        _ if document.is_ban() => return Ok(document.max_loss),
        _ if document.anchor.is_some() => (0, "a limit with `anchor` commits every unit first"),
        _ if let Some(by) = rate_by => {
            (by.smallest_quota() / 10, "a tenth of the smallest rate that `rate_by` can select")
        }
        _ => (algorithm.capacity() / 10, "a tenth of the burst or rate"),
    };
    match document.max_loss {
        Some(units) if units > most => Err(FieldError::new("max_loss", format!("must be at most {most}: {reason}"))),
        max_loss => Ok(max_loss),
    }
}

fn scope_of(document: &LimitDocument) -> Result<Scope, FieldError> {
    if document.scope != Some(tollgate_api::LimitScope::Region) {
        return Ok(Scope::Global);
    }
    let problem = if document.shared_strict == Some(true) {
        "`region` cannot be combined with `shared_strict`, whose counter in Redis is global"
    } else if document.by.iter().chain(document.matches.keys()).any(|label| label == Region::LABEL) {
        "`region` uses the region of the receiving node, so `by` and `match` cannot name a label `region`"
    } else if document.exceptions().iter().any(|exception| exception.contains_key(Region::LABEL)) {
        "`region` uses the region of the receiving node, so `except` cannot name a label `region`"
    } else {
        return Ok(Scope::Region);
    };
    Err(FieldError::new("scope", problem))
}

fn named_limit(name: LimitName, document: &LimitDocument) -> Result<Limit, FieldError> {
    // Ranges are checked before any value is converted, so the conversions below cannot overflow.
    document.validate()?;
    let algorithm = algorithm_of(document)?;
    per_key::check_combination(document, algorithm)?;
    let rate_by = per_key::rate_by_of(document)?;
    let limit = Limit {
        name,
        prefix: document.prefix.clone(),
        selectors: selectors(&document.matches),
        exceptions: document.exceptions().iter().map(selectors).collect(),
        replaces: document.replaced().iter().map(|name| replaced_name(name)).collect::<Result<_, _>>()?,
        unit: document.unit.as_deref().map_or(Ok(Unit::default()), Unit::new).map_err(field_error)?,
        by: document.by.clone(),
        spans_prefixes: false,
        scope: scope_of(document)?,
        algorithm,
        adaptive: (document.adaptive == Some(true)).then(|| Box::new(algorithm)),
        is_shared: is_shared(document, algorithm)?,
        is_ban: document.is_ban(),
        consistency: consistency_of(document.consistency.unwrap_or_default()),
        on_unavailable: on_unavailable_of(document.on_unavailable.unwrap_or_default()),
        shadow: document.shadow == Some(true),
        reservation_ttl_ns: reservation_ttl_ns(document, algorithm)?,
        max_debt: document.max_debt,
        max_loss: max_loss_of(document, algorithm, rate_by.as_ref())?,
        rate_by: rate_by.map(Box::new),
        anchor: document.anchor.clone(),
        lockout: per_key::lockout_of(document)?,
        record: document.record == Some(true),
        warn_at: per_key::warn_at_of(document, algorithm)?,
        slices: slices_of(document, algorithm)?,
        is_default_window: false,
        origin: None,
    };
    per_key::check_lockout(&limit)?;
    meaning::check_routes(&limit)?;
    Ok(limit)
}

/// The limits of providers and inline limits have a slash in their names, so they cannot be replaced.
fn replaced_name(name: &str) -> Result<LimitName, FieldError> {
    let problem = "must have the exact names of configured limits: a provider's or an inline limit cannot be replaced";
    LimitName::new(name).map_err(|_| FieldError::new("replaces", problem))
}

/// Converts a tier to a limit with a token bucket per `user`, which matches requests whose `tier` label is `name`.
///
/// # Errors
/// Fails if `name` is not a valid limit name, or if the rate or burst is out of range.
pub fn limit_from_tier(name: &str, tier: &TierDocument) -> Result<Limit, FieldError> {
    limit_from_document(&LimitDocument {
        name: name.to_owned(),
        matches: [(TIER_LABEL.to_owned(), name.to_owned().into())].into(),
        by: vec![USER_LABEL.to_owned()],
        algorithm: Some(tollgate_api::Algorithm::TokenBucket),
        requests_per_minute: Some(tier.requests_per_minute),
        burst_limit: tier.burst_limit,
        ..LimitDocument::default()
    })
}

/// Returns whether the limit is `shared_strict`, after checking that legacy rate limiters can enforce it too.
fn is_shared(document: &LimitDocument, algorithm: Algorithm) -> Result<bool, FieldError> {
    const FIELD: &str = "shared_strict";
    if document.shared_strict != Some(true) {
        return Ok(false);
    }

    let patterns = document.matches.get("endpoint").map_or(&[][..], |patterns| patterns.as_slice());
    let names_one = matches!(patterns, [endpoint] if !endpoint.contains('*')) && document.matches.len() == 1;
    let is_window = matches!(algorithm, Algorithm::SlidingWindow(quota) if quota.window_ns() == MINUTE_NS);
    let problem = match (is_window, names_one && document.by.is_empty() && document.unit.is_none()) {
        (true, true) if !document.exceptions().is_empty() || !document.replaced().is_empty() => {
            "cannot be combined with `except` or `replaces`, which legacy limiters would ignore"
        }
        (true, true) if document.shadow != Some(true) && document.adaptive != Some(true) => return Ok(true),
        (true, true) => "cannot be combined with `shadow` or `adaptive`",
        (false, _) => "needs `algorithm: sliding_window` and `requests_per_minute` to match legacy limiters",
        (_, false) => "needs `match` with only one exact endpoint, and cannot be combined with `by` or `unit`",
    };
    Err(FieldError::new(FIELD, problem))
}

fn algorithm_of(document: &LimitDocument) -> Result<Algorithm, FieldError> {
    use tollgate_api::Algorithm as Written;
    if document.calendar.is_some() && document.algorithm != Some(Written::FixedWindow) {
        return Err(FieldError::new("calendar", "needs `algorithm: fixed_window`"));
    }
    match document.effective_algorithm() {
        Written::TokenBucket => pace_of(document).map(Algorithm::TokenBucket),
        Written::LeakyBucket => pace_of(document).map(Algorithm::LeakyBucket),
        Written::SlidingWindow => quota_of(document).map(Algorithm::SlidingWindow),
        Written::FixedWindow if document.calendar.is_some() => calendar_window_of(document),
        Written::FixedWindow => quota_of(document).map(|quota| Algorithm::FixedWindow(quota, None)),
        Written::Concurrency => concurrency_of(document),
    }
}

/// A rate and the name of the field that set it.
struct Rate {
    units: u64,
    per: Period,
    key: &'static str,
}

impl Rate {
    /// Converts a limiter error. The limiter always reports `rate`, even if the document used `requests_per_minute`.
    fn error(&self, error: LimitError) -> FieldError {
        let field = if error.field == "rate" { self.key } else { error.field };
        FieldError::new(field, error.problem)
    }
}

fn rate_of(document: &LimitDocument) -> Result<Rate, FieldError> {
    let (field, problem) = match (document.requests_per_minute, document.rate, document.per) {
        (Some(units), None, None) => {
            return Ok(Rate { units, per: Period::new(1, PeriodUnit::Minute), key: "requests_per_minute" });
        }
        (None, Some(units), Some(per)) => return Ok(Rate { units, per, key: "rate" }),
        // A ban needs no period.
        (None, Some(0), None) if document.is_ban() => {
            return Ok(Rate { units: 0, per: Period::new(1, PeriodUnit::Minute), key: "rate" });
        }
        (Some(_), Some(_), _) => ("rate", "cannot be combined with `requests_per_minute`"),
        (Some(_), None, Some(_)) => {
            ("per", "cannot be combined with `requests_per_minute`: remove `per`, or use it with `rate`")
        }
        (None, Some(_), None) => ("per", "is missing: set the period of `rate`, such as `per: 1s`"),
        (None, None, Some(_)) => ("rate", "is missing: set the number of units per period, such as `rate: 5`"),
        (None, None, None) => ("rate", "is missing: set one, such as `rate: 100/min`"),
    };

    Err(FieldError::new(field, problem))
}

fn pace_of(document: &LimitDocument) -> Result<Pace, FieldError> {
    let rate = rate_of(document)?;
    let per_ns = length_ns("per", rate.per)?;
    let burst = document.burst_limit.unwrap_or(rate.units);
    if document.is_ban() {
        // A ban admits nothing, so its refill rate is irrelevant. Preserve the document's burst.
        let burst = document.burst_limit.unwrap_or(1);
        return Pace::new(burst.max(1), per_ns, burst).map_err(|error| rate.error(error));
    }
    Pace::new(rate.units, per_ns, burst).map_err(|error| rate.error(error))
}

fn quota_of(document: &LimitDocument) -> Result<Quota, FieldError> {
    let rate = window_rate_of(document)?;
    let window_ns = length_ns("per", rate.per)?;
    Quota::new(rate.units.max(1), window_ns).map_err(|error| rate.error(error))
}

fn calendar_window_of(document: &LimitDocument) -> Result<Algorithm, FieldError> {
    let rate = window_rate_of(document)?;
    let Some(unit) = calendar_unit_of(rate.per) else {
        return Err(FieldError::new("per", "must be `1d`, `1w` or `1mo` with `calendar`"));
    };
    let zone = document.calendar.as_ref().map_or(Ok(None), zone_of)?;
    let quota = Quota::new(rate.units.max(1), unit.longest_ns()).map_err(|error| rate.error(error))?;
    let is_anchored = document.anchor.is_some() && unit == CalendarUnit::Month;
    let calendar = if is_anchored { Calendar::anchored(zone) } else { Calendar::new(unit, zone) };
    Ok(Algorithm::FixedWindow(quota, Some(calendar)))
}

/// The zone of a calendar; `None` for Coordinated Universal Time.
fn zone_of(calendar: &tollgate_api::Calendar) -> Result<Option<Zone>, FieldError> {
    let name = calendar.0.as_str();
    if name.eq_ignore_ascii_case(UTC) {
        return Ok(None);
    }
    let unknown = || {
        let shown: String = name.chars().take(MAX_SHOWN_ZONE).collect();
        FieldError::new(
            "calendar",
            format!("unknown time zone {shown:?}: use `utc` or an IANA name such as `Europe/Berlin`"),
        )
    };
    Zone::new(name).map(Some).ok_or_else(unknown)
}

fn window_rate_of(document: &LimitDocument) -> Result<Rate, FieldError> {
    if document.burst_limit.is_some() {
        return Err(FieldError::new("burst_limit", "is not supported for windows, whose capacity is their rate"));
    }
    rate_of(document)
}

fn calendar_unit_of(per: Period) -> Option<CalendarUnit> {
    match (per.count(), per.unit()) {
        (1, PeriodUnit::Day) => Some(CalendarUnit::Day),
        (1, PeriodUnit::Week) => Some(CalendarUnit::Week),
        (1, PeriodUnit::Month) => Some(CalendarUnit::Month),
        _ => None,
    }
}

fn concurrency_of(document: &LimitDocument) -> Result<Algorithm, FieldError> {
    if document.requests_per_minute.is_some() {
        return Err(FieldError::new(
            "requests_per_minute",
            "is not supported for `concurrency`: set the number of permits with `burst_limit`",
        ));
    }
    Ok(Algorithm::Concurrency { permits: permits_of(document)?, ttl_ns: permit_ttl_ns(document)? })
}

fn permits_of(document: &LimitDocument) -> Result<u64, FieldError> {
    match (document.burst_limit, document.rate) {
        (Some(permits), Some(rate)) if permits != rate && rate > 0 => Err(FieldError::new(
            "rate",
            "differs from `burst_limit`, but both set the number of permits: remove one of them",
        )),

        // A rate of 0 is a ban, even if the number of permits is set.
        (Some(0), _) => Err(FieldError::new("burst_limit", "must be at least 1")),
        (None, Some(0)) => Ok(1),
        (Some(permits), _) if permits > MAX_UNITS => {
            Err(FieldError::new("burst_limit", format!("must be at most {MAX_UNITS}")))
        }
        (None, Some(permits)) if permits > MAX_UNITS => {
            Err(FieldError::new("rate", format!("must be at most {MAX_UNITS}")))
        }
        (Some(permits), _) | (None, Some(permits)) => Ok(permits),
        (None, None) => Err(FieldError::new("burst_limit", "is missing: set the number of permits")),
    }
}

fn permit_ttl_ns(document: &LimitDocument) -> Result<i64, FieldError> {
    let (field, ttl) = match (document.ttl, document.per) {
        (None, None) => return Ok(DEFAULT_PERMIT_TTL_NS),
        (Some(ttl), None) => ("ttl", ttl),
        (None, Some(per)) => ("per", per),
        (Some(_), Some(_)) => {
            return Err(FieldError::new(
                "per",
                "cannot be combined with `ttl`, which also sets the permit lifetime: remove `per`",
            ));
        }
    };

    // Permits must expire, because their holder may crash.
    let ttl_ns = length_ns(field, ttl)?;
    if (1..=MAX_TTL_NS).contains(&ttl_ns) {
        Ok(ttl_ns)
    } else {
        Err(FieldError::new(field, "must be from 1ms to 7d (the permit lifetime)"))
    }
}

/// Returns the lifetime of a reservation in nanoseconds: the permit lifetime for `concurrency`, otherwise `ttl`.
fn reservation_ttl_ns(document: &LimitDocument, algorithm: Algorithm) -> Result<i64, FieldError> {
    if let Algorithm::Concurrency { ttl_ns, .. } = algorithm {
        return Ok(ttl_ns);
    }
    let Some(ttl) = document.ttl else { return Ok(Limit::RESERVATION_TTL_NS) };
    let ttl_ns = length_ns("ttl", ttl)?;
    if (MIN_RESERVATION_TTL_NS..=MAX_TTL_NS).contains(&ttl_ns) {
        Ok(ttl_ns)
    } else {
        Err(FieldError::new("ttl", "must be from 1s to 7d (the reservation lifetime)"))
    }
}

/// Returns the slice settings, after checking that clients can enforce the limit locally.
fn slices_of(document: &LimitDocument, algorithm: Algorithm) -> Result<Option<ClientSlices>, FieldError> {
    let Some(SlicesDocument { max_share, ttl }) = document.slices else { return Ok(None) };
    let ttl_ns = length_ns("slices.ttl", ttl)?;
    if !(MIN_SLICE_NS..=MAX_SLICE_NS).contains(&ttl_ns) {
        return Err(slice_ttl_error(ttl));
    }
    let problem = match algorithm {
        Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => Some("needs a token bucket or a window"),
        _ if document.shared_strict == Some(true) => {
            Some("cannot be combined with `shared_strict`, which decides in Redis")
        }
        _ if document.adaptive == Some(true) => {
            Some("cannot be combined with `adaptive`, which changes the rate during a slice")
        }
        _ if document.consistency == Some(tollgate_api::Consistency::Eventual) => Some("needs `consistency: exact`"),
        _ => None,
    };
    match problem {
        Some(problem) => Err(FieldError::new("slices", problem)),
        None => Ok(Some(ClientSlices { max_permille: max_share.permille(), ttl_ns })),
    }
}

/// Returns the error for a slice lifetime that is out of range. A plain number was probably meant in milliseconds.
fn slice_ttl_error(ttl: Period) -> FieldError {
    const RANGE: &str = "must be from 10ms to 5s";
    let in_millis = Period::new(ttl.count(), PeriodUnit::Millisecond);
    let would_fit = in_millis.nanos().is_some_and(|ttl_ns| (MIN_SLICE_NS..=MAX_SLICE_NS).contains(&ttl_ns));
    let problem = if ttl.unit() == PeriodUnit::Second && would_fit {
        format!("{RANGE}, and a number without a unit is in seconds: did you mean `{in_millis}`?")
    } else {
        RANGE.to_owned()
    };
    FieldError::new("slices.ttl", problem)
}

fn length_ns(field: &str, period: Period) -> Result<i64, FieldError> {
    period.nanos().ok_or_else(|| {
        let problem = match period.unit() {
            PeriodUnit::Month if field == "per" => {
                "months vary in length: use `1mo` with `algorithm: fixed_window` and `calendar: utc`"
            }
            PeriodUnit::Month => "months vary in length: use days, such as `30d`",
            _ => "must be at most 100 years",
        };
        FieldError::new(field, problem)
    })
}

fn selectors(conditions: &BTreeMap<String, LabelPatterns>) -> Vec<Selector> {
    conditions.iter().map(|(label, patterns)| selector(label, patterns)).collect()
}

fn selector(label: &str, patterns: &LabelPatterns) -> Selector {
    let any_of = patterns.as_slice().iter().map(|pattern| Pattern::for_label(label, pattern)).collect();
    Selector { label: label.to_owned(), any_of }
}

fn consistency_of(written: tollgate_api::Consistency) -> Consistency {
    match written {
        tollgate_api::Consistency::Exact => Consistency::Exact,
        tollgate_api::Consistency::Eventual => Consistency::Eventual,
    }
}

fn on_unavailable_of(written: tollgate_api::OnUnavailable) -> OnUnavailable {
    match written {
        tollgate_api::OnUnavailable::Error => OnUnavailable::Error,
        tollgate_api::OnUnavailable::Local => OnUnavailable::Local,
        tollgate_api::OnUnavailable::Deny => OnUnavailable::Deny,
        tollgate_api::OnUnavailable::Allow => OnUnavailable::Allow,
    }
}

fn field_error(error: LimitError) -> FieldError {
    FieldError::new(error.field, error.problem)
}

#[cfg(test)]
mod tests;
