//! Handler for `GET /v1/overview`, as one document or as an event stream.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use futures::stream::{StreamExt, unfold};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tollgate_alerts::Severity;
use tollgate_api::{FiringAlert, OverviewAnswer, OverviewMember, ShardMove};
use tollgate_node::{Node, NodeStatus, ShardStatus, decode};
use tollgate_telemetry::Gathered;
use tollgate_telemetry::analytics::documents;

use super::merge::{self, Reports, TOP};
use super::node_report::{NodeReport, RECENT_S, TOPIC};
use super::shared::{ClusterStats, JsonBody, MAX_STREAMS, RenderedOverview};
use crate::admin::alerts::firing;
use crate::admin::cluster::node_duty;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, problem};

const EVENT_STREAM: &str = "text/event-stream";

/// The delay between events, which matches the interval between samples.
const PERIOD: Duration = Duration::from_secs(1);

/// Returns the traffic and health of the whole cluster.
///
/// The response is up to a second old, needs no quorum, and names the nodes that it does not cover. With
/// `Accept: text/event-stream`, it repeats every second until the node stops or the token becomes invalid.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/overview",
    responses(
        (status = 200, description = "The overview", body = OverviewAnswer),
        (status = 400, description = "The request has a query parameter"),
        (status = 503, description = "The node already serves 256 event streams"),
    )
))]
pub(crate) async fn get(
    Extension(stats): Extension<Arc<ClusterStats>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let [] = parameters.only([])?;
    if !headers.get(ACCEPT).is_some_and(|accept| accept.to_str().is_ok_and(|types| types.contains(EVENT_STREAM))) {
        return Ok(current(&stats).await.body.into_response());
    }

    let permit = Arc::clone(&stats.streams).try_acquire_owned().map_err(|_| {
        let detail = format!("this node already serves {MAX_STREAMS} event streams; poll this route instead");
        problem(StatusCode::SERVICE_UNAVAILABLE, detail)
    })?;
    let subscriber = Subscriber { stats, delay: Duration::ZERO, _permit: permit };
    // Without the last header, nginx would buffer the events.
    let headers = [("content-type", EVENT_STREAM), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(unfold(subscriber, Subscriber::next_event).fuse())).into_response())
}

/// An open event stream. It has no queue: an event is produced when the connection can take it.
struct Subscriber {
    stats: Arc<ClusterStats>,
    delay: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Subscriber {
    async fn next_event(self) -> Option<(Result<Vec<u8>, Infallible>, Self)> {
        if timeout(self.delay, self.stats.api_service.telemetry().survey().closed()).await.is_ok() {
            return None;
        }
        let JsonBody(json) = current(&self.stats).await.body;
        Some((Ok([b"data: ", &json[..], b"\n\n"].concat()), Self { delay: PERIOD, ..self }))
    }
}

/// Returns the cached overview, or gathers a new one.
pub(super) fn current(stats: &ClusterStats) -> BoxFuture<'_, RenderedOverview> {
    Box::pin(stats.overview.get(async {
        let gathered = stats.ask(TOPIC, Vec::new()).await.decode(|reply| decode::<NodeReport>(reply).ok());
        let longest_uptime_s = gathered.replies.iter().map(|(_, report)| report.uptime_s).max().unwrap_or(0);
        RenderedOverview { body: JsonBody::of(&answer(stats, gathered)), longest_uptime_s }
    }))
}

fn answer(stats: &ClusterStats, Gathered { replies, missing }: Gathered<NodeReport>) -> OverviewAnswer {
    let node = stats.api_service.node();
    let (cluster, guard, at_ms) = (node.cluster_status(), node.guards().state(), node.wall_ms());
    let is_alive = |id: &u64| cluster.nodes.iter().any(|member| member.id == *id && member.alive);
    let reports = || replies.iter().map(|(_, report)| report);
    let (alerts, alerts_firing) = alerts(node);

    OverviewAnswer {
        node: node.number(),
        at_ms,
        missing,
        quorum: !node.lacks_any_quorum(),
        leader: cluster.leader.filter(|leader| is_alive(leader) && !node.lacks_metadata_quorum()),
        rates: merge::rates(&merge::sum(reports().map(|report| &report.recent)), RECENT_S),
        last_minute: documents::request_stats(&merge::sum(reports().map(|report| &report.last_minute))),
        members: cluster.nodes.iter().map(|status| member(status, &cluster.shards, &replies, stats.scheme)).collect(),
        shards: cluster.shards.len() as u64,
        leaderless_shards: cluster.shards.iter().filter(|shard| shard.leader.is_none()).count() as u64,
        moves: cluster.shards.iter().filter_map(|shard| shard_move(node, shard)).collect(),
        mode: documents::mode(guard.mode().status.mode),
        mode_until_ms: guard.mode().choice.as_ref().map(|choice| choice.until_ms).filter(|until_ms| *until_ms > at_ms),
        sizes_frozen: guard.are_sizes_frozen(),
        paused: cluster.is_paused,
        limits: node.limits().len() as u64,
        alerts,
        alerts_firing,
        denied_limits: merge::denied_limits(&replies),
        denied_keys: merge::denied_keys(&replies),
    }
}

fn member(node: &NodeStatus, shards: &[ShardStatus], reports: &Reports, own_scheme: &str) -> OverviewMember {
    let report = reports.iter().find(|(id, _)| *id == node.id).map(|(_, report)| report);
    let scheme = report.map_or(own_scheme, |report| &report.scheme);
    OverviewMember {
        id: node.id,
        url: node.http.as_ref().map(|address| format!("{scheme}://{address}")),
        peer: node.peer.clone(),
        alive: node.alive,
        duty: node_duty(node.duty),
        leads: node.leads as u64,
        replicas: shards.iter().filter(|shard| shard.replicas.contains(&node.id)).count() as u64,
        status: report.map(|report| merge::status(report, reports)),
    }
}

fn shard_move(node: &Node, shard: &ShardStatus) -> Option<ShardMove> {
    let (from, to) = (&shard.replicas, node.placement_of(shard.id));
    let is_placed = from.len() == to.len() && from.iter().all(|replica| to.contains(replica));
    // The replicas of a leaderless shard are unknown.
    (!from.is_empty() && !is_placed).then(|| ShardMove {
        shard: shard.id,
        from: from.clone(),
        to: to.into_iter().collect(),
    })
}

/// Returns the most severe firing alerts, and the number of all.
fn alerts(node: &Node) -> (Vec<FiringAlert>, u64) {
    let (options, now_ms) = (node.alerts().options(), node.alerts().time_ms());
    node.alerts().read(|ledger| {
        let (hidden, mut alerts) = (ledger.suppressions_at(now_ms), Vec::new());
        for severity in [Severity::Critical, Severity::Error, Severity::Warning, Severity::Info] {
            let matching = ledger.standing().filter(|(subject, standing)| {
                options.rule(&subject.rule, standing.signal).map_or(Severity::Info, |rule| rule.severity) == severity
            });
            let listed = matching.take(TOP - alerts.len());
            alerts.extend(listed.map(|(subject, standing)| firing(subject, standing, &options, &hidden)));
        }
        (alerts, ledger.standing().count() as u64)
    })
}
