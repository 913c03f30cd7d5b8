//! Renders limit definitions.

use std::collections::BTreeSet;

use serde_json::Value;
use tollgate_api::{Algorithm, Consistency, LimitDocument, LimitList, OnUnavailable};

use super::cells::{or_nothing, pairs, printable};
use super::rendered::Rendered;
use crate::Error;
use crate::command::outcome::Verdict;
use crate::command::table;
use crate::reply::Reply;

/// Of more saved limits, only those with a finding are named.
pub(crate) const MAX_DESCRIBED: usize = 20;

/// Maximum length of a value in a sentence, in bytes. An allowlist can have thousands of patterns.
const MAX_QUOTED_BYTES: usize = 160;

pub(super) fn limit_table(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let LimitList { limits } = reply.answer()?;
    let header = ["NAME", "MATCH", "BY", "ALGORITHM", "RATE", "BURST", "NOTES"];
    Ok((table::render(header, limits.iter().map(document_row), is_terminal), Verdict::Yes))
}

fn document_row(limit: &LimitDocument) -> [String; 7] {
    [
        limit.name.clone(),
        or_nothing(printable(&pairs(&limit.matches))),
        or_nothing(limit.by.join(" ")),
        algorithm(limit.effective_algorithm()).to_owned(),
        or_nothing(rate(limit)),
        or_nothing(limit.burst_limit.map(|units| units.to_string()).unwrap_or_default()),
        or_nothing(printable(&notes(limit).join(", "))),
    ]
}

fn algorithm(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::TokenBucket => "token_bucket",
        Algorithm::SlidingWindow => "sliding_window",
        Algorithm::FixedWindow => "fixed_window",
        Algorithm::LeakyBucket => "leaky_bucket",
        Algorithm::Concurrency => "concurrency",
    }
}

fn rate(limit: &LimitDocument) -> String {
    match (limit.requests_per_minute, limit.rate, limit.per) {
        (Some(units), ..) => format!("{units}/1m"),
        (None, Some(units), Some(per)) => format!("{units}/{per}"),
        (None, Some(units), None) => units.to_string(),
        (None, None, _) => String::new(),
    }
}

/// Names the fields by which the limit treats some requests differently.
fn relations(limit: &LimitDocument) -> [Option<String>; 7] {
    let exceptions: Vec<_> = limit.exceptions().iter().map(pairs).collect();
    let except = (!exceptions.is_empty()).then(|| format!("except {}", exceptions.join(" or ")));
    let replaces = (!limit.replaced().is_empty()).then(|| format!("replaces {}", limit.replaced().join(" ")));
    let rate_by = limit.rate_by.as_ref().map(|by| format!("rate by {}", by.label));
    let anchor = limit.anchor.as_ref().map(|label| format!("months from {label}"));
    let durations: Vec<_> = limit.lockouts().iter().map(ToString::to_string).collect();
    let lockout = (!durations.is_empty()).then(|| format!("lockout {}", durations.join(" ")));
    let record = (limit.record == Some(true)).then(|| "recorded".to_owned());
    let percentages: Vec<_> = limit.warning_percentages().iter().map(|percentage| format!("{percentage}%")).collect();
    let warn_at = (!percentages.is_empty()).then(|| format!("warns at {}", percentages.join(" ")));
    [except, replaces, rate_by, anchor, lockout, record, warn_at]
}

/// Settings that differ from the defaults.
fn notes(limit: &LimitDocument) -> Vec<String> {
    let prefix = limit.prefix.as_ref().map(|prefix| format!("prefix {prefix}"));
    let unit = limit.unit.as_ref().map(|unit| format!("counts {unit}"));
    let on_unavailable = match limit.on_unavailable.unwrap_or_default() {
        OnUnavailable::Error => None,
        OnUnavailable::Local => Some("local share when unavailable"),
        OnUnavailable::Deny => Some("deny when unavailable"),
        OnUnavailable::Allow => Some("allow when unavailable"),
    };

    // Show only non-default settings.
    let flags = [
        (limit.scope == Some(tollgate_api::LimitScope::Region)).then_some("per region"),
        limit.slices.map(|_| "slices"),
        (limit.shadow == Some(true)).then_some("shadow"),
        (limit.consistency == Some(Consistency::Eventual)).then_some("eventual"),
        limit.calendar.as_ref().map(|_| "calendar"),
        on_unavailable,
    ];
    relations(limit)
        .into_iter()
        .chain([prefix, unit])
        .flatten()
        .chain(flags.into_iter().flatten().map(str::to_owned))
        .collect()
}

/// Renders the limit as YAML that `limits put` accepts.
pub(super) fn limit_yaml(reply: &Reply) -> Result<Rendered, Error> {
    let limit: LimitDocument = reply.answer()?;
    let text = serde_saphyr::to_string(&limit)
        .map_err(|error| Error::Garbled { status: reply.status.as_u16(), problem: error.to_string() })?;
    Ok((text, Verdict::Yes))
}

/// Says what a limit admits, such as `allows 10 per 3s for each ip, in bursts of up to 10`.
pub(crate) fn allowance(limit: &LimitDocument) -> String {
    let (units, sharing) = (units(limit), sharing(limit));
    let unit = limit.unit.iter().map(|unit| format!(" {unit}")).collect::<String>();
    let period =
        limit.per.filter(|_| limit.requests_per_minute.is_none()).map_or("1m".to_owned(), |per| per.to_string());
    let burst = limit.burst_limit.unwrap_or(units);
    let text = match limit.effective_algorithm() {
        _ if units == 0 && limit.rate_by.is_none() => "denies every request that it matches".to_owned(),
        Algorithm::TokenBucket => format!("allows {units}{unit} per {period} {sharing}, in bursts of up to {burst}"),
        Algorithm::LeakyBucket => {
            format!("allows {units}{unit} per {period} {sharing}, evenly spaced, with a queue of {burst}")
        }
        Algorithm::SlidingWindow => format!("allows at most {units}{unit} in any {period} {sharing}"),
        Algorithm::FixedWindow => format!("allows at most {units}{unit} in each window of {period} {sharing}"),
        Algorithm::Concurrency => format!("allows {units}{unit} at a time {sharing}"),
    };
    let text = relations(limit).into_iter().flatten().fold(text, |text, clause| text + "; " + &shortened(clause));
    if limit.shadow == Some(true) {
        format!("is a shadow limit that denies nothing; enforced, it {text}")
    } else {
        text
    }
}

fn units(limit: &LimitDocument) -> u64 {
    limit.requests_per_minute.or(limit.rate).or(limit.burst_limit).unwrap_or_default()
}

/// Says which requests share a bucket.
fn sharing(limit: &LimitDocument) -> String {
    let owner =
        if limit.by.is_empty() { "in total".to_owned() } else { format!("for each {}", limit.by.join(" and ")) };
    if limit.scope == Some(tollgate_api::LimitScope::Region) { owner + " in each region" } else { owner }
}

/// Names each field besides the rate that differs between two stored forms of a limit.
pub(crate) fn changes(before: &LimitDocument, after: &LimitDocument) -> Vec<String> {
    // A ban hides whether its burst is the default.
    let has_ban = before.is_ban() || after.is_ban();
    let fields = |limit: &LimitDocument| {
        let burst_limit = limit.burst_limit.filter(|burst| !has_ban && *burst != units(limit));
        let rest = LimitDocument { requests_per_minute: None, rate: None, per: None, source: None, ..limit.clone() };
        serde_json::to_value(LimitDocument { burst_limit, ..rest }).expect("API types serialize")
    };
    let (before, after) = (fields(before), fields(after));
    let names: BTreeSet<_> =
        [&before, &after].into_iter().flat_map(Value::as_object).flat_map(|it| it.keys()).collect();
    let text = |value: &Value| shortened(value.to_string());
    let describe = |name: &String| match (&before[name], &after[name]) {
        (before, after) if before == after => None,
        (Value::Null, after) => Some(format!("added {name}: {}", text(after))),
        (before, Value::Null) => Some(format!("removed {name}: {}", text(before))),
        (before, after) => Some(format!("changed {name}: from {} to {}", text(before), text(after))),
    };
    names.into_iter().filter_map(describe).collect()
}

fn shortened(text: String) -> String {
    let end = text.floor_char_boundary(MAX_QUOTED_BYTES);
    if end < text.len() { format!("{}...", &text[..end]) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(fields: &str) -> LimitDocument {
        serde_saphyr::from_str(&format!("{{name: a, {fields}}}")).expect(fields)
    }

    #[test]
    fn a_token_bucket_is_described_with_its_burst() {
        for (fields, expected) in [
            ("rate: 10, per: 3s", "allows 10 per 3s in total, in bursts of up to 10"),
            (
                "requests_per_minute: 9, burst_limit: 2, unit: pages",
                "allows 9 pages per 1m in total, in bursts of up to 2",
            ),
            ("rate: 10/3s, algorithm: sliding_window, by: ip", "allows at most 10 in any 3s for each ip"),
            ("burst_limit: 3, algorithm: concurrency", "allows 3 at a time in total"),
            (
                "rate: 0, except: {user: a}, replaces: b",
                "denies every request that it matches; except user=a; replaces b",
            ),
            ("rate: 0, burst_limit: 1", "denies every request that it matches"),
        ] {
            assert_eq!(allowance(&limit(fields)), expected);
        }
    }

    #[test]
    fn a_row_shows_exceptions_and_replacements() {
        let fields = "rate: 1, except: [{ip: 10.0.0.0/8, role: staff}, {user: [a, b]}], replaces: [all, pro]";
        let [.., notes] = document_row(&limit(fields));
        assert_eq!(notes, "except ip=10.0.0.0/8 role=staff or user=a|b, replaces all pro");
    }
}
