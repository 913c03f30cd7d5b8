//! Renders the output of `tollgate keys` and `budget`.

use tollgate_api::{BudgetAnswer, KeyAnswer, KeyLimit, KeyList, KeyRevocation};
use tollgate_text::dollars;

use super::cells::{NOTHING, or_nothing, printable, time};
use crate::command::table;

pub(crate) fn list(KeyList { keys }: &KeyList, is_terminal: bool) -> String {
    let header = ["NAME", "TEAM", "MODELS", "KEY BUDGET", "TEAM BUDGET", "OTHER LIMITS", "EXPIRES", "LAST USED"];
    let rows = keys.iter().map(|key| {
        let mut columns = [Vec::new(), Vec::new(), Vec::new()];
        for limit in &key.limits {
            let allowed = allowance(limit);
            match limit.spent.filter(|_| limit.spent_usd.is_some()) {
                Some(spent) => {
                    let text = format!("{} of {allowed}{}", dollars(spent), reserved_note(limit));
                    columns[usize::from(limit.scope != "key")].push(text);
                }
                None => columns[2].push(limit.by.iter().fold(allowed, |text, label| text + " per " + label)),
            }
        }
        let [own, shared, other] = columns.map(|entries| {
            or_nothing(entries.join(if entries.iter().any(|it| it.contains(',')) { "; " } else { ", " }))
        });
        let [name, team, models] = [&key.name, &key.team, &key.models.join(",")].map(|text| printable(text));
        [name, team, models, own, shared, other, or_never(key.expires_ms), or_never(key.last_used_ms)]
    });
    table::render(header, rows, is_terminal)
}

pub(crate) fn key(key: &KeyAnswer, is_terminal: bool) -> String {
    let (title, expires) = (title(&key.name, Some(&key.team), &key.models), or_never(key.expires_ms));
    let jobs = if key.jobs { ", batch jobs allowed" } else { "" };
    format!("{title}{jobs}, expires {expires}\n{}", limits(&key.limits, is_terminal))
}

pub(crate) fn budget(budget: &BudgetAnswer, is_terminal: bool) -> String {
    format!("{}\n{}", title(&budget.key, budget.team.as_deref(), &budget.models), limits(&budget.limits, is_terminal))
}

pub(crate) fn revocation(name: &str, KeyRevocation { cancelled_batches, kept_limits }: &KeyRevocation) -> String {
    let mut text = format!("revoked key {name}\n");
    text.extend(cancelled_batches.iter().map(|id| format!("cancelled {id}; to undo: tollgate batches resume {id}\n")));
    if !kept_limits.is_empty() {
        let kept = kept_limits.join(", ");
        text += &format!("kept {kept} in case a batch runs again; to delete them, repeat this command\n");
    }
    text
}

fn title(name: &str, team: Option<&str>, models: &[String]) -> String {
    printable(&format!("key {name}, team {}, models {}", team.unwrap_or(NOTHING), models.join(",")))
}

fn limits(limits: &[KeyLimit], is_terminal: bool) -> String {
    let table = if limits.is_empty() {
        String::new()
    } else if limits.iter().all(|limit| limit.spent.is_none()) {
        let rows = limits.iter().map(|limit| [limit.name.clone(), audience(limit), allowance(limit)]);
        table::render(["LIMIT", "APPLIES TO", "ALLOWS"], rows, is_terminal)
    } else {
        let rows = limits.iter().map(|limit| {
            let [spent, remaining] = [limit.spent, limit.remaining].map(|units| Some(amount(limit, units?)));
            let spent = spent.map(|spent| spent + &reserved_note(limit));
            let [spent, remaining, resets] =
                [spent, remaining, limit.resets_at.clone()].map(|text| or_nothing(text.unwrap_or_default()));
            [limit.name.clone(), audience(limit), allowance(limit), spent, remaining, resets]
        });
        table::render(["LIMIT", "APPLIES TO", "ALLOWS", "SPENT", "REMAINING", "RESETS"], rows, is_terminal)
    };
    let has_budget = limits.iter().any(|limit| limit.limit_usd.is_some() && !limit.by.iter().any(|by| by == "user"));
    if has_budget { table } else { table + "no budget limits this key's total cost\n" }
}

fn amount(limit: &KeyLimit, units: u64) -> String {
    if limit.limit_usd.is_some() { dollars(units) } else { units.to_string() }
}

fn reserved_note(limit: &KeyLimit) -> String {
    let reserved = limit.reserved.filter(|units| *units > 0);
    reserved.map(|units| format!(" (+ {} reserved)", amount(limit, units))).unwrap_or_default()
}

fn audience(limit: &KeyLimit) -> String {
    let mut text = String::from(match limit.scope.as_str() {
        "key" => "this key",
        "team" => "the whole team",
        _ => "all matching callers",
    });
    text.extend(limit.by.iter().map(|label| format!(", per {label}")));
    text.extend(limit.only.iter().map(|(label, patterns)| format!(", {label} {}", patterns.join("|"))));
    printable(&text)
}

fn allowance(limit: &KeyLimit) -> String {
    let amount =
        if limit.limit_usd.is_some() { dollars(limit.limit) } else { format!("{} {}", limit.limit, limit.unit) };
    let period = match limit.per.as_deref() {
        None => return amount + " in flight",
        Some("1m") => "minute",
        Some("1d") => "day",
        Some("1w") => "week",
        Some("1mo") => "month",
        Some(other) => other,
    };
    match limit.refill {
        None => format!("{amount}/{period}"),
        Some(micros) if limit.limit_usd.is_some() => {
            let refill = dollars(micros);
            format!("{refill}/{period}, in bursts of up to {amount}")
        }
        Some(refill) => format!("{refill} {}/{period}, in bursts of up to {}", limit.unit, limit.limit),
    }
}

fn or_never(at_ms: Option<i64>) -> String {
    at_ms.map_or_else(|| "never".to_owned(), time)
}
