//! Reads the cluster's recording as the traffic that limits are reviewed against.

use std::time::Duration;

use tokio::runtime::Handle;
use tollgate_api::RecordingCoverage;
use tollgate_limiter::BUDGET_UNITS;
use tollgate_review::{ObservedRequest, Traffic};
use tollgate_telemetry::recorder::{ClusterRecording, RETENTION_S, Record};

/// Maximum time to read the recording. It allows for one node that does not respond, but not for one on every page.
const DEADLINE: Duration = Duration::from_secs(4);

/// Reads all records, or returns `None` if that takes too long. It blocks its thread.
pub(crate) fn read(recording: &ClusterRecording<'_>) -> Option<(Vec<Record>, RecordingCoverage)> {
    Handle::current().block_on(async { tokio::time::timeout(DEADLINE, recording.records(RETENTION_S)).await.ok() })
}

/// Converts records to traffic. An LLM call has up to two, of which one stands for both.
pub(crate) fn traffic(records: &[Record]) -> Traffic<'_> {
    records.iter().filter(|record| record.selects_budgets != Some(true)).map(observed).collect()
}

/// Converts the records that a node's slices could have served one by one: those of neither LLM calls nor batches.
pub(crate) fn plain_traffic(records: &[Record]) -> Traffic<'_> {
    records.iter().filter(|record| record.selects_budgets.is_none() && record.items == 1).map(observed).collect()
}

/// Returns the time that a recording covers.
pub(crate) fn duration(coverage: &RecordingCoverage) -> Duration {
    Duration::from_millis(coverage.to_ms.abs_diff(coverage.from_ms))
}

fn observed(record: &Record) -> (ObservedRequest<'_>, u64) {
    let mut units: Vec<_> = record.units().chain(record.selects_budgets.iter().flat_map(|_| BUDGET_UNITS)).collect();
    units.sort_unstable();
    units.dedup();
    (ObservedRequest { prefix: record.prefix(), labels: record.own_labels().collect(), units }, record.weight().into())
}

/// Describes recorded requests, such as `340 requests of the last 15m`.
pub(crate) fn describe(requests: u64, coverage: &RecordingCoverage) -> String {
    let (noun, span) = (if requests == 1 { "request" } else { "requests" }, span(coverage));
    let estimate = if coverage.sampled { ", estimated from a sample" } else { "" };
    let is_partial = !coverage.missing_nodes.is_empty() || !coverage.disabled_nodes.is_empty();
    let gap = if is_partial { ", without those of some nodes" } else { "" };
    format!("{requests} {noun} of the last {span}{estimate}{gap}")
}

/// Says why a recording has no requests.
pub(crate) fn why_empty(coverage: &RecordingCoverage) -> String {
    if coverage.disabled_nodes.is_empty() {
        format!("no requests were recorded in the last {}", span(coverage))
    } else {
        "`metrics.record_decisions` is off".to_owned()
    }
}

fn span(coverage: &RecordingCoverage) -> String {
    tollgate_text::duration(Duration::from_secs(coverage.to_ms.abs_diff(coverage.from_ms).div_ceil(1_000).max(1)))
}
