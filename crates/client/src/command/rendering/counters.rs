//! Renders the output of `tollgate counters`, and the counters in `tollgate stats`.

use std::time::Duration;

use tollgate_api::{CounterList, CounterReading, CounterSteps, PruneCountersAnswer};

use super::cells::{NOTHING, duration, or_nothing, pairs, printable};
use super::rendered::{Rendered, done};
use super::stats::milliseconds;
use crate::Error;
use crate::command::counters::{CountersArguments, CountersCommand};
use crate::command::outcome::Verdict;
use crate::command::table;
use crate::reply::Reply;

/// Number of counters that `tollgate stats` shows.
const IN_STATS: usize = 10;

pub(super) fn render(arguments: &CountersArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        CountersCommand::List => Ok((list(&reply.answer()?, usize::MAX, is_terminal), Verdict::Yes)),
        CountersCommand::Get(_) => {
            let header = ["VALUE", "EXPIRES", "DATABASE", "PREFIX", "LABELS", "COUNTER"];
            let [_, value, expires, database, prefix, labels, _, name] = row(&reply.answer()?);
            Ok((table::render(header, [[value, expires, database, prefix, labels, name]], is_terminal), Verdict::Yes))
        }
        CountersCommand::Delete(counter) => done(reply, &format!("deleted counter {}", printable(counter.selector()))),
        CountersCommand::Prune(arguments) => {
            let PruneCountersAnswer { total, selected, permanent } = reply.answer()?;
            let verb = if arguments.dry_run { "would delete" } else { "deleted" };
            Ok((
                format!("{verb} {selected} of {total} counters, {permanent} of them without an expiry\n"),
                Verdict::Yes,
            ))
        }
    }
}

/// Renders the section of `tollgate stats`, or nothing if no client uses counters.
pub(crate) fn in_stats(answer: &CounterList, is_terminal: bool) -> String {
    if answer.counters.is_empty() && answer.steps.as_ref().is_none_or(|steps| steps.failed == 0) {
        return String::new();
    }
    let more = if answer.counters.len() > IN_STATS { "`tollgate counters` lists more\n" } else { "" };
    format!("\n{}{more}", list(answer, IN_STATS, is_terminal))
}

fn list(answer: &CounterList, most: usize, is_terminal: bool) -> String {
    let window = tollgate_text::duration(Duration::from_millis(answer.window_ms));
    let subject = if answer.counters.is_empty() { "no commands on counters" } else { "busiest counters" };
    let mut text = format!("{subject} of the cluster in the last {window}");
    if let Some(CounterSteps { completed, failed, latency_ms }) = &answer.steps
        && completed + failed > 0
    {
        text += &format!(": {completed} steps completed, {failed} failed, p99 {}", milliseconds(latency_ms.p99));
    }
    text.push('\n');

    // The name comes last, because it can be long and can contain spaces.
    if !answer.counters.is_empty() {
        let header = ["COMMANDS", "VALUE", "EXPIRES", "DATABASE", "PREFIX", "LABELS", "ID", "COUNTER"];
        text += &table::render(header, answer.counters.iter().take(most).map(row), is_terminal);
    }
    text.extend(answer.missing.iter().map(|it| format!("node {} did not report its commands\n", it.node)));
    text
}

fn row(counter: &CounterReading) -> [String; 8] {
    let expires = match (counter.exists, counter.ttl_ms) {
        (Some(true), Some(ttl_ms)) => duration(ttl_ms),
        (Some(true), None) => "never".to_owned(),
        (Some(false) | None, _) => NOTHING.to_owned(),
    };
    let cells = [
        counter.commands.unwrap_or(0).to_string(),
        value(counter),
        expires,
        counter.database.map_or_else(|| "http".to_owned(), |database| database.to_string()),
        counter.prefix.clone(),
        or_nothing(pairs(&counter.labels)),
        counter.id.clone(),
        counter.name.clone(),
    ];
    cells.map(|cell| printable(&cell))
}

fn value(counter: &CounterReading) -> String {
    let fields = counter.fields.iter().flatten().map(|field| format!("{}={}", field.name, field.value));
    match counter.exists {
        Some(true) => counter.value.iter().cloned().chain(fields).collect::<Vec<_>>().join(","),
        Some(false) => "absent".to_owned(),
        None => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_shows_numbers_hashes_and_counters_without_a_value() {
        let fields = json!([{"name": "tokens", "value": "1.5"}, {"name": "\u{1b}", "value": "7"}]);
        let counters = [
            json!({"name": "rl:mallory", "exists": true, "value": "300", "ttl_ms": 60_000}),
            json!({"name": "bucket", "exists": true, "fields": fields, "database": 3, "labels": {"team": "red"}}),
            json!({"name": "login user=ann", "exists": null, "database": null}),
            json!({"name": "old", "exists": false}),
        ];
        let counters = counters.map(|own| {
            let mut counter = json!({"id": "ab", "database": 0, "prefix": "app", "labels": {}, "commands": 9});
            own.as_object().into_iter().flatten().for_each(|(field, value)| counter[field] = value.clone());
            counter
        });
        let steps = json!({"completed": 35, "failed": 1, "latency_ms": {"p50": 1.0, "p95": 2.0, "p99": 2.5}});
        let missing = json!([{"node": 2, "reason": "down"}]);
        let answer = json!({"missing": missing, "window_ms": 300_000, "steps": steps, "counters": counters});

        let expected = r"
busiest counters of the cluster in the last 5m: 35 steps completed, 1 failed, p99 2.500ms
COMMANDS  VALUE                EXPIRES  DATABASE  PREFIX  LABELS    ID  COUNTER
9         300                  1m       0         app     -         ab  rl:mallory
9         tokens=1.5,\u{1b}=7  never    3         app     team=red  ab  bucket
9         unknown              -        http      app     -         ab  login user=ann
9         absent               -        0         app     -         ab  old
node 2 did not report its commands
";
        assert_eq!(in_stats(&serde_json::from_value(answer).expect("a valid list"), false), expected);
    }
}
