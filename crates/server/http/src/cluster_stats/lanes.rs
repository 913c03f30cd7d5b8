//! Handler for `GET /v1/lanes`, the adaptive batching lanes of the whole cluster.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Extension;
use serde::{Deserialize, Serialize};
use tollgate_api::{BreakerStats, LaneAnswer, LaneList, QueueStats};
use tollgate_api_service::ApiService;
use tollgate_node::{Node, NodeId, SizeBounds, decode, encode};
use tollgate_telemetry::Gathered;
use tollgate_telemetry::analytics::documents;
use tollgate_upstreams::{LaneName, LaneStatus};

use super::merge::rounded;
use super::shared::{ClusterStats, JsonBody};
use crate::parameters::Parameters;
use crate::respond::ProblemResponse;

/// The survey topic. Its request is empty, and its reply is a [`LaneReport`].
pub(super) const TOPIC: &str = "lanes";

/// Maximum number of lanes that a node reports. The others are only counted.
const MAX_LANES: usize = 500;

/// A node's lanes. The encoding is positional, so a change needs a new topic.
#[derive(Deserialize, Serialize)]
struct LaneReport {
    law: String,
    lanes: Vec<Lane>,
    omitted: u64,
}

#[derive(Deserialize, Serialize)]
struct Lane {
    name: LaneName,
    status: LaneStatus,
    goodput: f64,
    bounds: SizeBounds,
}

/// Lists the adaptive batching lanes of the whole cluster.
///
/// A lane holds the batch size, queue and circuit breaker of one upstream. The response is up to a second old.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/lanes",
    responses(
        (status = 200, description = "The lanes", body = LaneList),
        (status = 400, description = "The request has a query parameter"),
    )
))]
pub(crate) async fn list(
    Extension(stats): Extension<Arc<ClusterStats>>,
    parameters: Parameters,
) -> Result<JsonBody, ProblemResponse> {
    let [] = parameters.only([])?;
    Ok(stats.lanes.get(async { render(stats.ask(TOPIC, Vec::new()).await, stats.api_service.node()) }).await)
}

pub(super) fn report(api_service: &ApiService) -> Vec<u8> {
    let lanes = api_service.lanes();
    lanes.restore_open_breakers();
    let mut statuses = lanes.statuses();
    statuses.sort_unstable_by_key(|(_, status)| Reverse((status.breaker as u8, status.calls)));

    let bounds = |name: &LaneName| {
        api_service.node().guards().size_bounds(&name.to_string()).unwrap_or(lanes.options().bounds())
    };
    let lane = |(name, status)| Lane { goodput: lanes.goodput(&name), bounds: bounds(&name), name, status };
    encode(&LaneReport {
        law: format!("{:?}", lanes.options().sizing).to_ascii_lowercase(),
        omitted: statuses.len().saturating_sub(MAX_LANES) as u64,
        lanes: statuses.into_iter().take(MAX_LANES).map(lane).collect(),
    })
}

fn render(gathered: Gathered<Vec<u8>>, node: &Node) -> JsonBody {
    let Gathered { replies, missing } = gathered.decode(|reply| decode::<LaneReport>(reply).ok());
    let mut lanes = Vec::new();
    for (id, report) in &replies {
        lanes.extend(report.lanes.iter().map(|lane| answer(*id, report, lane)));
    }

    // Two nodes can hold a lane while it moves, or while its shard has no quorum.
    lanes.sort_unstable_by(|a, b| a.name.cmp(&b.name).then(b.stats.calls.cmp(&a.stats.calls)));
    lanes.dedup_by(|a, b| a.name == b.name);
    let more = replies.iter().map(|(_, report)| report.omitted).sum();
    JsonBody::of(&LaneList {
        node: node.number(),
        missing,
        sizes_frozen: node.guards().are_sizes_frozen(),
        lanes,
        more,
    })
}

fn answer(node: NodeId, report: &LaneReport, Lane { name, status, goodput, bounds }: &Lane) -> LaneAnswer {
    let (length, limit) = (status.queued, status.queue_limit);
    LaneAnswer {
        name: name.to_string(),
        prefix: name.prefix.clone(),
        endpoint: name.endpoint.clone(),
        node,
        law: report.law.clone(),
        min_size: bounds.min,
        max_size: bounds.max,
        goodput: rounded(*goodput),
        breaker: BreakerStats { state: documents::breaker(status.breaker), trips: status.trips },
        queue: QueueStats { length, limit, utilization: length as f64 / limit.max(1) as f64 },
        stats: documents::lane_stats(status),
    }
}
