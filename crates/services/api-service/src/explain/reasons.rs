//! Words the reasons why one limit does or does not match a request.

use tollgate_limiter::{Limit, Matched, Pattern, RateBy, Selector};
use tollgate_node::Request;

/// The maximum number of patterns in a reason. An allowlist can have thousands.
const MAX_QUOTED_PATTERNS: usize = 5;

/// Lists the conditions that the request meets, the limits in `replaced`, and the labels that select its bucket.
pub(super) fn for_match<'a>(
    matched: &Matched,
    request: &Request<'_>,
    replaced: impl Iterator<Item = &'a Limit>,
) -> Vec<String> {
    let (limit, is_inline) = (&matched.limit, matched.inline().is_some());
    let mut reasons = Vec::new();
    if is_inline {
        reasons.push("defined in the request".to_owned());
    }
    reasons.extend(limit.prefix.iter().map(|prefix| format!("prefix is {prefix:?}")));
    for Selector { label, .. } in &limit.selectors {
        reasons.extend(request.label(label).map(|value| format!("{label} is {value:?}")));
    }
    if !limit.unit.is_requests() {
        reasons.push(format!("the request costs {} {}", matched.cost, limit.unit));
    }
    if !limit.exceptions.is_empty() {
        let is_near = |it: &Selector| request.label(&it.label).is_some_and(|value| it.takes(value));
        let differs_in_case = limit.exceptions.iter().any(|exception| exception.iter().all(is_near));
        let hint = if differs_in_case { " (`except` is case-sensitive)" } else { "" };
        reasons.push(format!("no exception applies{hint}"));
    }
    if reasons.is_empty() {
        reasons.push("applies to every request".to_owned());
    }
    for other in replaced {
        reasons.push(if !limit.lifts(other) {
            format!("cannot replace {}", other.name)
        } else if limit.may_replace_for(request.prefix, |name| request.label(name)) {
            format!("replaces {}", other.name)
        } else {
            format!("does not replace {}, because the path differs in case from a pattern", other.name)
        });
    }

    let key = limit.by.iter().zip(limit.groupings()).map(|(entry, by)| match by.value(|name| request.label(name)) {
        Some(value) => format!("{entry}={value:?}"),
        None => format!("{entry} (missing)"),
    });
    let spans_endpoints = request.inline.iter().any(|inline| inline.spans_endpoints() && **inline == **limit);
    reasons.push(match (key.collect::<Vec<_>>().join(", ").as_str(), is_inline) {
        ("", false) => "one shared bucket".to_owned(),
        ("", true) if spans_endpoints => "keyed by all labels, across endpoints".to_owned(),
        (key, true) if spans_endpoints => format!("keyed by {key}, across endpoints"),
        ("", true) => "keyed by the endpoint and all labels".to_owned(),
        (key, false) => format!("keyed by {key}"),
        (key, true) => format!("keyed by the endpoint and {key}"),
    });
    reasons.extend(for_entitlement(matched, request));
    if limit.shadow {
        reasons.push("a shadow limit never denies".to_owned());
    }
    reasons
}

/// Says which rate and which first day of the month the request's labels select.
fn for_entitlement(
    Matched { limit, entitlement, .. }: &Matched,
    request: &Request<'_>,
) -> impl Iterator<Item = String> {
    let rate = limit.rate_by.as_deref().map(|by @ RateBy { label, values, fallback }| match request.label(label) {
        Some(value) if let Some(quota) = by.quota_of(value) => format!("{label} is {value:?}, so the rate is {quota}"),
        Some(value) if values.is_some() => {
            format!("{label} is {value:?}, which `rate_by` does not list, so the rate is the default of {fallback}")
        }
        Some(value) => {
            format!("{label} is {value:?}, which is not a whole number, so the rate is the default of {fallback}")
        }
        None => format!("{label} is missing, so the rate is the default of {fallback}"),
    });
    let unchanged = "so months start on the bucket's last known day, or else on day 1";
    let day = limit.anchor.as_ref().map(|label| match (request.label(label), entitlement.day) {
        (_, Some(day)) => format!("months start on day {day}, by {label}"),
        (Some(value), None) => format!("{label} is {value:?}, which is not a day from 1 to 31, {unchanged}"),
        (None, None) => format!("{label} is missing, {unchanged}"),
    });
    rate.into_iter().chain(day)
}

/// Lists every condition that the request fails, or else what exempts it. `replacing` are the limits that may replace
/// others for it. The reasons quote the patterns of `shown`, which is the limit without its secrets.
pub(super) fn for_mismatch(limit: &Limit, shown: &Limit, request: &Request<'_>, replacing: &[&Limit]) -> Vec<String> {
    if limit.name.provider().is_some() {
        return vec!["applies only to calls through the LLM proxy".to_owned()];
    }

    let mut reasons = Vec::new();
    if let Some(prefix) = limit.prefix.as_deref().filter(|prefix| *prefix != request.prefix) {
        reasons.push(format!("prefix is {:?}, expected {prefix:?}", request.prefix));
    }
    for (selector @ Selector { label, .. }, shown) in limit.selectors.iter().zip(&shown.selectors) {
        match request.label(label) {
            Some(value) if selector.takes(value) => {}
            Some(value) => {
                let hint = if differs_in_case(selector, value) { " (values are case-sensitive)" } else { "" };
                reasons.push(format!("{label} is {value:?}, expected {}{hint}", quoted_patterns(shown)));
            }
            None => reasons.push(format!("{label} is missing, expected {}", quoted_patterns(shown))),
        }
    }
    if request.costs.of(&limit.unit).is_none() {
        reasons.push(format!("the request has no cost in {}", limit.unit));
    }
    if !reasons.is_empty() {
        return reasons;
    }

    if let Some(exception) = limit.exception_for(|name| request.label(name)) {
        let met = exception
            .iter()
            .filter_map(|Selector { label, .. }| Some(format!("{label} is {:?}", request.label(label)?)));
        return vec![format!("exempt by `except`, because {}", met.collect::<Vec<_>>().join(" and "))];
    }
    replacing.iter().filter(|other| other.lifts(limit)).map(|other| format!("replaced by {}", other.name)).collect()
}

fn differs_in_case(selector: &Selector, value: &str) -> bool {
    let value = value.to_lowercase();
    selector.any_of.iter().any(|pattern| Pattern::new(pattern.as_str().to_lowercase()).matches(&value))
}

fn quoted_patterns(selector: &Selector) -> String {
    let mut patterns = selector.any_of.iter();
    let quoted = patterns.by_ref().take(MAX_QUOTED_PATTERNS).map(|pattern| format!("{:?}", pattern.as_str()));
    let quoted = quoted.collect::<Vec<_>>().join(" or ");
    match patterns.count() {
        0 => quoted,
        more => format!("{quoted} or {more} more"),
    }
}
