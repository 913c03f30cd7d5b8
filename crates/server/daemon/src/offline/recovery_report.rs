//! Describes what a recovery would keep, as of when, and what could be admitted twice.

use std::cmp::Reverse;
use std::path::PathBuf;

use serde_json::{Value, json};
use tollgate_limiter::{COST_UNIT, Limit};
use tollgate_recovery::{Contents, Origin, Recovery, Report};
use tollgate_table::{Column, Style};

use super::{contents_json, describe, utc};

/// A bucket that refills within this time has forgotten its usage before any recovery ends.
const SHORT_NS: i64 = 60_000_000_000;

/// The text names this many limits, those with the longest memory first.
const MAX_NAMED: usize = 10;

pub(super) fn text(recovery: &Recovery, directories: &[PathBuf]) -> String {
    let (report, members) = (recovery.report(), recovery.metadata().nodes());
    let members: Vec<String> = members.keys().map(u64::to_string).collect();
    let mut lines = vec![format!("The cluster's nodes were: {}.", members.join(", "))];

    let (states, has_several) = (states(report), directories.len() > 1);
    for (directory, survivor) in directories.iter().zip(&report.survivors) {
        let latest = if has_several { format!(", {} of them the latest", survivor.latest) } else { String::new() };
        let (name, node, replicas) = (directory.display(), survivor.node, survivor.replicas);
        lines.push(format!("{name} (node {node}) has {replicas} of {} parts{latest}.", states.len()));
        lines.extend(survivor.damage.iter().map(|damage| format!("  It cannot read {damage}")));
    }
    if has_several {
        let best = directories[report.best()].display();
        lines.push(format!("The best survivor is {best}. Each part is taken from the directory that has the latest."));
    }

    let row = |(name, origin): &(String, Option<Origin>)| match origin {
        Some(Origin { survivor, changed_ms, log_end: (term, index) }) => vec![
            name.clone(),
            directories[*survivor].display().to_string(),
            changed_ms.map_or_else(|| "never".to_owned(), utc),
            format!("{term}/{index}"),
        ],
        None => vec![name.clone(), "none: starts empty".to_owned(), "-".to_owned(), "-".to_owned()],
    };
    let columns = ["PART", "FROM", "LAST CHANGE", "TERM/INDEX"].map(Column::Name);
    let table = tollgate_table::render_rows(&columns, states.iter().map(row), Style::of_output(false));
    lines.push(format!("\n{table}\nKept: {}.", describe(Contents::of(recovery.metadata(), report.buckets))));
    lines.extend(losses(recovery));
    lines.join("\n") + "\n"
}

fn losses(recovery: &Recovery) -> Vec<String> {
    let report = recovery.report();
    let mut lines = vec![
        "Lost: whatever the missing nodes committed to a part after its last change above.".to_owned(),
        "  So are the usage and spend that they could not commit without a quorum.".to_owned(),
        "  Repeat later changes of limits and revocations of tokens. Messages that finished later run again."
            .to_owned(),
    ];
    let missing = |origins: &[Option<Origin>]| {
        let numbers = origins.iter().enumerate().filter(|(_, origin)| origin.is_none());
        Some(numbers.map(|(number, _)| number.to_string()).collect::<Vec<_>>().join(", "))
            .filter(|list| !list.is_empty())
    };
    lines.extend(
        missing(&report.shards)
            .map(|shards| format!("  No replica survives of these shards, so their buckets start full: {shards}.")),
    );
    lines.extend(missing(&report.job_groups).map(|groups| {
        format!("  No replica survives of these job groups, so their queues and batches are gone: {groups}.")
    }));
    if report.job_groups.first().is_some_and(Option::is_none) {
        lines.push("  Spend history is unavailable: no replica of job group 0 was found. Do not run `buckets reconcile --free-lost`, which would reset the budget's usage.".to_owned());
    }

    let exposed = exposed(recovery);
    lines.push("Admitted twice, at worst: what a bucket admitted after its shard's last change, up to:".to_owned());
    lines.extend(exposed.iter().take(MAX_NAMED).map(|limit| format!("  {}: {}", limit.name, capacity(limit))));
    if exposed.len() > MAX_NAMED {
        lines.push(format!("  and {} more limits, which --json lists", exposed.len() - MAX_NAMED));
    }
    lines.push("  limits that applications send with their requests: the limit of each".to_owned());
    lines
}

fn capacity(limit: &Limit) -> String {
    let units = limit.algorithm.capacity();
    match limit.unit.as_str() {
        COST_UNIT => tollgate_text::dollars(units),
        unit => format!("{units} {unit}"),
    }
}

pub(super) fn json(recovery: &Recovery, directories: &[PathBuf]) -> Value {
    let (report, directory) = (recovery.report(), |number: usize| directories[number].display().to_string());
    let survivors = report.survivors.iter().enumerate().map(|(number, survivor)| {
        json!({"directory": directory(number), "node": survivor.node, "parts": survivor.replicas, "latest_parts": survivor.latest, "damage": survivor.damage})
    });
    let parts = states(report).into_iter().map(|(name, origin)| match origin {
        Some(Origin { survivor, changed_ms, log_end: (term, index) }) => {
            json!({"name": name, "from": directory(survivor), "last_change_ms": changed_ms, "term": term, "index": index})
        }
        None => json!({"name": name, "from": null}),
    });
    let limit = |limit: &Limit| json!({"name": limit.name.as_str(), "capacity": limit.algorithm.capacity(), "unit": limit.unit.as_str()});
    json!({
        "nodes": Vec::from_iter(recovery.metadata().nodes().keys()),
        "survivors": Vec::from_iter(survivors),
        "best": directory(report.best()),
        "parts": Vec::from_iter(parts),
        "contents": contents_json(Contents::of(recovery.metadata(), report.buckets)),
        "may_admit_twice": Vec::from_iter(exposed(recovery).into_iter().map(limit)),
    })
}

fn states(report: &Report) -> Vec<(String, Option<Origin>)> {
    let shards = report.shards.iter().enumerate().map(|(shard, origin)| (format!("shard {shard}"), *origin));
    let jobs = report.job_groups.iter().enumerate().map(|(group, origin)| (format!("job group {group}"), *origin));
    [("metadata".to_owned(), Some(report.metadata))].into_iter().chain(shards).chain(jobs).collect()
}

/// Returns the enforced limits that would still count lost usage.
fn exposed(recovery: &Recovery) -> Vec<&Limit> {
    let limits = recovery.metadata().limits().iter().map(|(_, limit)| &**limit);
    let mut exposed: Vec<_> =
        limits.filter(|limit| !limit.shadow && !limit.is_ban && limit.algorithm.window_ns() > SHORT_NS).collect();
    exposed.sort_by_key(|limit| Reverse(limit.algorithm.window_ns()));
    exposed
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, LimitName, Unit};

    use super::*;

    #[test]
    fn money_is_shown_in_dollars() {
        for (unit, units, expected) in
            [("cost_micros", 20_000_000, "$20.00"), ("cost_micros", 1_500, "$0.0015"), ("tokens", 100, "100 tokens")]
        {
            let algorithm = Algorithm::Concurrency { permits: units, ttl_ns: 1 };
            let limit = Limit::new(LimitName::new("budget").expect("a name"), algorithm);
            assert_eq!(capacity(&Limit { unit: Unit::new(unit).expect("a unit"), ..limit }), expected);
        }
    }
}
