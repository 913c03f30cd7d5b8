//! Handler for `GET /v1/overview/history`, the cluster's decisions over the last hour.

use std::sync::Arc;

use axum::Extension;
use tollgate_alerts::sample::Requests;
use tollgate_api::OverviewHistory;
use tollgate_api_service::ApiService;
use tollgate_node::{NodeId, decode, encode};
use tollgate_telemetry::Gathered;

use super::shared::{ClusterStats, JsonBody, STEPS_S};
use super::{merge, overview};
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field};

/// The survey topic. Its request is the age of the newest point and the step, in seconds. Its reply is the node's
/// points, newest first.
pub(super) const TOPIC: &str = "history";

/// About one point for every two pixels of a plot.
const MAX_POINTS: usize = 360;
const MAX_SECONDS: usize = MAX_POINTS * STEPS_S[STEPS_S.len() - 1];

/// Returns the decisions of the whole cluster over the last hour.
///
/// The history begins when the longest-running node started, and has the finest resolution that fits 360 points.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/overview/history",
    params(("seconds" = Option<u64>, Query, description = "Length of the history. Defaults to 3600", minimum = 1, maximum = 3600)),
    responses(
        (status = 200, description = "The history", body = OverviewHistory),
        (status = 400, description = "A query parameter is invalid"),
    )
))]
pub(crate) async fn get(
    Extension(stats): Extension<Arc<ClusterStats>>,
    parameters: Parameters,
) -> Result<JsonBody, ProblemResponse> {
    let [seconds] = parameters.only(["seconds"])?;
    let seconds = seconds.map_or(Some(MAX_SECONDS), |text| text.parse().ok());
    let seconds = seconds.filter(|seconds| (1..=MAX_SECONDS).contains(seconds));
    let seconds = seconds.ok_or_else(|| bad_field("seconds", format!("must be an integer from 1 to {MAX_SECONDS}")))?;

    let known_s = seconds.min(overview::current(&stats).await.longest_uptime_s as usize);
    let resolution = STEPS_S.partition_point(|step_s| step_s * MAX_POINTS < known_s);
    let step_s = STEPS_S[resolution];
    let history = stats.histories[resolution].get(gather(&stats, step_s)).await;
    Ok(render_latest(history, seconds.div_ceil(step_s)))
}

pub(super) fn report(api_service: &ApiService, request: &[u8]) -> Option<Vec<u8>> {
    let [age_s, step_s] = decode::<[u8; 2]>(request).ok()?.map(usize::from);
    Some(encode(&api_service.telemetry().timeline().points(age_s..age_s + step_s * MAX_POINTS, step_s)))
}

async fn gather(stats: &ClusterStats, step_s: usize) -> OverviewHistory {
    // Points end at multiples of the step, so that a plot keeps its shape from one request to the next.
    let node = stats.api_service.node();
    let now_s = node.wall_ms() / 1_000;
    let age_s = now_s.rem_euclid(step_s as i64);
    let gathered = stats.ask(TOPIC, encode(&[age_s as u8, step_s as u8])).await;
    columns(node.number(), gathered, (now_s - age_s) * 1_000, step_s)
}

fn columns(node: NodeId, gathered: Gathered<Vec<u8>>, end_ms: i64, step_s: usize) -> OverviewHistory {
    let Gathered { replies, missing } = gathered.decode(|reply| decode::<Vec<Requests>>(reply).ok());
    let mut history = OverviewHistory { node, missing, step_ms: step_s as u64 * 1_000, ..OverviewHistory::default() };
    for age in (0..replies.iter().map(|(_, points)| points.len()).max().unwrap_or(0)).rev() {
        let parts = replies.iter().filter_map(|(_, points)| points.get(age));
        let rates = merge::rates(&merge::sum(parts.clone()), step_s);
        history.at_ms.push(end_ms - (age * step_s) as i64 * 1_000);
        history.allowed.push(rates.allowed);
        history.denied.push(rates.denied);
        history.failed.push(rates.failed);
        history.degraded.push(rates.degraded);
        history.p50_ms.push(rates.p50_ms);
        history.p99_ms.push(rates.p99_ms);
        history.nodes.push(parts.count() as u64);
    }
    history
}

fn render_latest(mut history: OverviewHistory, points: usize) -> JsonBody {
    let older = ..history.at_ms.len().saturating_sub(points);
    for rates in [&mut history.allowed, &mut history.denied, &mut history.failed, &mut history.degraded] {
        rates.drain(older);
    }
    history.at_ms.drain(older);
    history.p50_ms.drain(older);
    history.p99_ms.drain(older);
    history.nodes.drain(older);
    JsonBody::of(&history)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_of_different_lengths_align_at_the_newest_point() {
        let point = |allowed| Requests { allowed, ..Requests::default() };
        let replies = vec![(1, encode(&vec![point(10), point(20)])), (2, encode(&vec![point(5)])), (3, vec![0xff])];
        let history = columns(1, Gathered { replies, missing: Vec::new() }, 60_000, 10);
        assert_eq!((history.at_ms, history.allowed, history.nodes), (vec![50_000, 60_000], vec![2.0, 1.5], vec![1, 2]));
        assert_eq!(history.missing[0].node, 3, "an unreadable reply counts as missing");
    }
}
