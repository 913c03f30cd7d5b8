//! `tollgate analytics`: collects historical statistics from all nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use tollgate_api::{
    ANALYTICS_SCHEMA, AnalyticsAnswer, AnalyticsInterval, BatchStats, ClusterAnswer, LaneStats, ModelCalls,
    RequestStats, json_name,
};

use super::arguments::{AnalyticsArguments, Connection, ReportFormat};
use super::outcome::{Outcome, Verdict};
use super::{Failure, table};
use crate::call::Call;
use crate::{Client, Error};

/// Deadline for fetching one page from a node.
const DEADLINE: Duration = Duration::from_secs(5);

/// Measurements of a cluster.
#[derive(Debug, Default, Serialize)]
struct Report {
    schema_version: u32,
    nodes: Vec<NodeReport>,
    /// Nodes that did not respond.
    missing: Vec<u64>,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    node: u64,
    intervals: Vec<AnalyticsInterval>,
}

/// Queries all nodes, and writes the report to a file or returns it as output.
pub(super) fn execute<'a>(
    arguments: &'a AnalyticsArguments,
    connection: &'a Connection,
    is_terminal: bool,
) -> BoxFuture<'a, Outcome> {
    Box::pin(async move {
        let written = async {
            let report = collect(connection, arguments.begin_ms()).await?;
            let verdict = Verdict::from_bool(report.missing.is_empty());
            let text = match &arguments.output {
                Some(file) => write(&report, file)?,
                None if connection.json => json(&report),
                None => summary(&report, is_terminal),
            };
            Ok::<_, Failure>(Outcome { text, verdict: Ok(verdict) })
        };
        written.await.unwrap_or_else(Outcome::failed)
    })
}

async fn collect(connection: &Connection, from_ms: i64) -> Result<Report, Failure> {
    let client = |url| Connection { url, ..connection.clone() }.client(DEADLINE);
    let scheme = if connection.url.starts_with("https") { "https" } else { "http" };
    let asked = connection.client(DEADLINE)?;
    let cluster: ClusterAnswer = asked.send(&Call::cluster()).await?.answer()?;
    let mut report = Report { schema_version: ANALYTICS_SCHEMA, nodes: Vec::new(), missing: Vec::new() };
    if cluster.nodes.len() == 1 {
        report.nodes.push(intervals(&asked, from_ms).await?);
        return Ok(report);
    }

    // Use each node's advertised address, because `--url` may be a load balancer. All nodes use the same scheme.
    for node in cluster.nodes {
        let answered = match &node.http {
            Some(address) if node.alive => intervals(&client(format!("{scheme}://{address}"))?, from_ms).await.ok(),
            _ => None,
        };
        match answered {
            Some(answered) => report.nodes.push(answered),
            None => report.missing.push(node.id),
        }
    }
    Ok(report)
}

/// Fetches all pages of a node's intervals.
async fn intervals(client: &Client, from_ms: i64) -> Result<NodeReport, Error> {
    let mut next = Some(from_ms);
    let mut report = NodeReport { node: 0, intervals: Vec::new() };
    while let Some(from_ms) = next {
        let answer: AnalyticsAnswer = client.send(&Call::analytics(from_ms)).await?.answer()?;
        report.node = answer.node;
        report.intervals.extend(answer.intervals);
        next = answer.next_ms.filter(|next_ms| *next_ms > from_ms);
    }
    Ok(report)
}

fn write(report: &Report, file: &Path) -> Result<String, Failure> {
    let text = match ReportFormat::of(file) {
        ReportFormat::Json => json(report),
        ReportFormat::Csv => csv(report),
    };
    let unwritable = |source| Failure::Unwritable { file: file.display().to_string(), source };
    std::fs::write(file, text).map_err(unwritable)?;
    let intervals: usize = report.nodes.iter().map(|node| node.intervals.len()).sum();
    Ok(format!("{}: {intervals} intervals from {} nodes\n{}", file.display(), report.nodes.len(), missing(report)))
}

fn json(report: &Report) -> String {
    let text = serde_json::to_string(report).expect("a report contains only strings and numbers");
    text + "\n"
}

/// Returns a line that lists the unresponsive nodes, or an empty string.
fn missing(report: &Report) -> String {
    let nodes: Vec<String> = report.missing.iter().map(u64::to_string).collect();
    if nodes.is_empty() { String::new() } else { format!("no response from node {}\n", nodes.join(", ")) }
}

const CSV_HEADER: &str = "node,from_ms,until_ms,kind,name,allowed,denied,failed,degraded,p50_ms,p95_ms,p99_ms,\
                          batches_successful,batches_partial,batches_failed,batch_size,batch_size_reason,concurrency,\
                          calls,failed_calls,unreported,mode,breaker_trips,queue_utilization,tokens,tokens_saved,cost_micros";

/// Renders each interval as one node row, plus a row per endpoint, lane and model. No value contains a comma.
fn csv(report: &Report) -> String {
    let nothing = |columns: usize| vec![String::new(); columns];
    let mut rows = Vec::new();
    for NodeReport { node, intervals } in &report.nodes {
        for interval in intervals {
            let row = |kind: &str, name: &str, values: [Vec<String>; 5]| {
                let span = [node.to_string(), interval.from_ms.to_string(), interval.until_ms.to_string()];
                [span.to_vec(), vec![kind.to_owned(), name.to_owned()], values.concat()].concat().join(",")
            };
            let queue = interval.queue_utilization.to_string();
            let state = vec![json_name(interval.mode), interval.breaker_trips.to_string(), queue];
            rows.push(row(
                "node",
                "",
                [requests(&interval.requests), batches(&interval.batches), nothing(6), state, nothing(3)],
            ));
            for (endpoint, counts) in &interval.endpoints {
                rows.push(row(
                    "endpoint",
                    endpoint,
                    [requests(counts), nothing(3), nothing(6), nothing(3), nothing(3)],
                ));
            }
            for (lane, stats) in &interval.lanes {
                rows.push(row(
                    "lane",
                    lane,
                    [nothing(7), batches(&stats.batches), calls(stats), nothing(3), nothing(3)],
                ));
            }
            for (model, calls) in &interval.models {
                let counts = [nothing(3), vec![calls.calls.to_string(), calls.failed_calls.to_string()], nothing(1)];
                let costs = [calls.tokens, calls.tokens_saved, calls.cost_micros].map(|figure| figure.to_string());
                rows.push(row("model", model, [nothing(7), nothing(3), counts.concat(), nothing(3), costs.to_vec()]));
            }
        }
    }
    format!("{CSV_HEADER}\n{}\n", rows.join("\n"))
}

fn requests(stats: &RequestStats) -> Vec<String> {
    let RequestStats { allowed, denied, failed, degraded, latency_ms } = stats;
    let latencies = [latency_ms.p50, latency_ms.p95, latency_ms.p99];
    let counts = [allowed, denied, failed, degraded].map(u64::to_string);
    let latencies = latencies.map(|latency_ms| latency_ms.map(|latency_ms| latency_ms.to_string()).unwrap_or_default());
    counts.into_iter().chain(latencies).collect()
}

fn batches(BatchStats { successful, partial, failed }: &BatchStats) -> Vec<String> {
    [successful, partial, failed].map(u64::to_string).to_vec()
}

fn calls(stats: &LaneStats) -> Vec<String> {
    let reason = stats.batch_size_reason.map(json_name).unwrap_or_default();
    let LaneStats { batch_size, concurrency, calls, failed_calls, unreported, .. } = stats;
    let [size, concurrency, calls, failed, unreported] =
        [batch_size, concurrency, calls, failed_calls, unreported].map(u64::to_string);
    vec![size, reason, concurrency, calls, failed, unreported]
}

/// Renders human-readable totals for the whole period.
fn summary(report: &Report, is_terminal: bool) -> String {
    let mut endpoints: BTreeMap<&str, [u64; 3]> = BTreeMap::new();
    let mut lanes: BTreeMap<&str, [u64; 5]> = BTreeMap::new();
    let mut models: BTreeMap<&str, [u64; 5]> = BTreeMap::new();
    let intervals = || report.nodes.iter().flat_map(|node| &node.intervals);
    for interval in intervals() {
        for (endpoint, counts) in &interval.endpoints {
            add(endpoints.entry(endpoint).or_default(), [counts.allowed, counts.denied, counts.failed]);
        }
        for (lane, stats) in &interval.lanes {
            let BatchStats { successful, partial, failed } = stats.batches;
            add(lanes.entry(lane).or_default(), [successful, partial, failed, stats.calls, stats.failed_calls]);
        }
        for (model, calls) in &interval.models {
            let ModelCalls { calls, failed_calls, tokens, tokens_saved, cost_micros } = *calls;
            add(models.entry(model).or_default(), [calls, failed_calls, tokens, tokens_saved, cost_micros]);
        }
    }

    let row = |name: &str, counts: &[u64]| {
        let mut row = vec![name.to_owned()];
        row.extend(counts.iter().map(u64::to_string));
        row
    };
    let endpoints = endpoints.iter().map(|(name, counts)| row(name, counts).try_into().expect("three counts"));
    let lanes = lanes.iter().map(|(name, counts)| row(name, counts).try_into().expect("five counts"));
    let endpoints = table::render(["ENDPOINT", "ALLOWED", "DENIED", "FAILED"], endpoints, is_terminal);
    let header = ["BATCHES FOR", "GRANTED", "PARTIAL", "DENIED", "CALLS", "FAILED CALLS"];
    let lanes = table::render(header, lanes, is_terminal);
    let models = models.iter().map(|(name, counts)| row(name, counts).try_into().expect("five counts"));
    let header = ["MODEL", "CALLS", "FAILED", "TOKENS", "TOKENS SAVED", "MICRODOLLARS"];
    let models = table::render(header, models, is_terminal);
    let count = intervals().count();
    let heading = format!("{count} intervals from {} nodes\n{}", report.nodes.len(), missing(report));
    format!("{heading}\n{endpoints}\n{lanes}\n{models}")
}

fn add<const N: usize>(sum: &mut [u64; N], counts: [u64; N]) {
    sum.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
}

#[cfg(test)]
mod tests {
    use tollgate_api::{LatencyStats, NodeMode, SizeReason};

    use super::*;

    fn report() -> Report {
        let latency_ms = LatencyStats { p50: Some(0.5), p95: None, p99: None };
        let requests = RequestStats { allowed: 7, denied: 2, failed: 1, degraded: 0, latency_ms };
        let batches = BatchStats { successful: 3, partial: 2, failed: 1 };
        let lane = LaneStats {
            batch_size: 20,
            batch_size_reason: Some(SizeReason::Best),
            concurrency: 4,
            batches,
            calls: 9,
            failed_calls: 5,
            unreported: 0,
        };
        let model = ModelCalls { calls: 5, failed_calls: 1, tokens: 900, tokens_saved: 100, cost_micros: 30 };
        let interval = AnalyticsInterval {
            from_ms: 1_000,
            until_ms: 2_000,
            requests,
            endpoints: [("search".to_owned(), requests)].into(),
            batches,
            lanes: [("app:pay".to_owned(), lane)].into(),
            models: [("openai/gpt".to_owned(), model)].into(),
            queue_utilization: 0.25,
            breaker_trips: 1,
            mode: NodeMode::Reduced,
            changes: Vec::new(),
        };
        let nodes = vec![NodeReport { node: 1, intervals: vec![interval.clone(), interval] }];
        Report { schema_version: ANALYTICS_SCHEMA, nodes, missing: vec![3] }
    }

    #[test]
    fn each_row_of_a_csv_file_has_a_value_for_each_column() {
        let csv = csv(&report());
        let rows: Vec<Vec<&str>> = csv.lines().map(|line| line.split(',').collect()).collect();
        assert_eq!(rows.len(), 1 + 2 * 4);
        for row in &rows[1..] {
            assert_eq!(row.len(), rows[0].len(), "{row:?}");
        }
        let value = |row: usize, column: &str| {
            rows[row][rows[0].iter().position(|name| *name == column).expect("there is such a column")]
        };
        assert_eq!((value(1, "kind"), value(1, "denied"), value(1, "mode")), ("node", "2", "reduced"));
        assert_eq!((value(1, "batches_partial"), value(1, "queue_utilization")), ("2", "0.25"));
        assert_eq!((value(2, "name"), value(2, "p50_ms")), ("search", "0.5"));
        assert_eq!((value(3, "batch_size_reason"), value(3, "calls"), value(3, "batches_failed")), ("best", "9", "1"));
        assert_eq!((value(4, "name"), value(4, "calls"), value(4, "tokens_saved")), ("openai/gpt", "5", "100"));
    }

    #[test]
    fn people_see_sums_and_who_is_missing() {
        let text = summary(&report(), false);
        for line in ["2 intervals from 1 nodes", "no response from node 3"] {
            assert!(text.contains(line), "{text}");
        }
        let words = |name: &str| {
            let line = text.lines().find(|line| line.starts_with(name)).expect("there is such a row");
            line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")
        };
        assert_eq!((words("search"), words("app:pay")), ("14 4 2".to_owned(), "6 4 2 18 10".to_owned()));
        assert_eq!(words("openai/gpt"), "10 2 1800 200 60");
    }
}
