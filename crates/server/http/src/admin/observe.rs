//! Handlers for health checks, readiness checks and Prometheus metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use tollgate_alerts::sample::Redis;
use tollgate_api::{ComponentHealth, Health, HealthStatus, Problem};
use tollgate_api_service::ApiService;
use tollgate_node::{Node, NotReady};
use tollgate_telemetry::ScrapedGauges;

use crate::respond::ProblemResponse;

/// Returns the health of the node and its components.
#[cfg_attr(test, utoipa::path(
    get, path = "/health",
    responses(
        (status = 200, description = "The node can serve requests", body = Health),
        (status = 503, description = "The node cannot serve requests", body = Health),
    )
))]
pub(crate) async fn health(State(api_service): State<Arc<ApiService>>) -> Response {
    let health = node_health(&api_service);
    let status = match health.status {
        HealthStatus::Ok | HealthStatus::Degraded => StatusCode::OK,
        HealthStatus::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, axum::Json(health)).into_response()
}

/// Returns the health of a node that has not joined a cluster yet.
pub(crate) async fn health_at_start(State(detail): State<String>) -> Response {
    let waiting = component(Some(detail));
    let components = BTreeMap::from([("raft".to_owned(), waiting)]);
    let health = Health { status: HealthStatus::Unavailable, components };
    (StatusCode::SERVICE_UNAVAILABLE, [(CONNECTION, "close")], axum::Json(health)).into_response()
}

/// Returns the health of a node and its components.
pub fn node_health(api_service: &ApiService) -> Health {
    let node = api_service.node();
    let needed = [("raft", raft_health(node)), ("store", store_health(node))];
    let can_serve = needed.iter().all(|(_, component)| component.status == HealthStatus::Ok);

    // The node can serve requests without Redis.
    let redis = api_service.telemetry().components().redis.map(|redis| ("redis", redis_health(redis)));
    // Decisions do not depend on job queues either.
    let jobs = (node.jobs().groups() > 0).then(|| ("jobs", job_health(api_service)));
    // A full node still serves its existing buckets.
    let memory = node.is_full().then(|| ("memory", no_room(node)));
    let shapes = node.is_out_of_shapes().then(|| ("inline_limits", out_of_shapes()));
    let audit = api_service.telemetry().audit_file_error().map(|error| ("audit", component(Some(error))));
    let beside: Vec<_> = redis.into_iter().chain(jobs).chain(memory).chain(shapes).chain(audit).collect();
    let misses_one = beside.iter().any(|(_, component)| component.status != HealthStatus::Ok);
    let status = match (can_serve, misses_one) {
        (false, _) => HealthStatus::Unavailable,
        (true, true) => HealthStatus::Degraded,
        (true, false) => HealthStatus::Ok,
    };

    let components = needed.into_iter().chain(beside).map(|(name, component)| (name.to_owned(), component)).collect();
    Health { status, components }
}

fn no_room(node: &Node) -> ComponentHealth {
    let (buckets, bytes) = (node.buckets_held(), node.bucket_bytes());
    let cause = if node.is_short_only_for_counters() {
        "counters have used up their half of max_buckets or max_memory, and limits are not affected"
    } else {
        "max_buckets or max_memory is reached"
    };
    let detail = format!("{cause}: {buckets} buckets, about {bytes} bytes");
    ComponentHealth { status: HealthStatus::Degraded, detail: Some(detail) }
}

fn out_of_shapes() -> ComponentHealth {
    let detail = "all shapes are in use, so requests with a new rate, period or burst are rejected";
    ComponentHealth { status: HealthStatus::Degraded, detail: Some(detail.to_owned()) }
}

fn redis_health(redis: Redis) -> ComponentHealth {
    let seconds = redis.unavailable_ms / 1_000;
    component((redis.unavailable_ms > 0).then(|| format!("unreachable for {seconds} s; deciding without Redis")))
}

fn component(wrong: Option<String>) -> ComponentHealth {
    let status = if wrong.is_none() { HealthStatus::Ok } else { HealthStatus::Unavailable };
    ComponentHealth { status, detail: wrong }
}

fn job_health(api_service: &ApiService) -> ComponentHealth {
    let silent = api_service.node().unserved_job_groups();
    let wrong = if silent > 0 {
        Some(format!("{silent} job groups have no leader that can commit"))
    } else {
        let queue = api_service.telemetry().queue_without_workers();
        queue.map(|queue| format!("queue {queue} has waiting messages but no live workers"))
    };
    component(wrong)
}

fn raft_health(node: &Node) -> ComponentHealth {
    let silent = node.unserved_shards();
    if !node.is_metadata_running() {
        return component(Some("the metadata group, which stores the limits, has stopped".to_owned()));
    }
    if !node.has_lease() {
        return component(Some(
            "no lease from the metadata group's leader: this node's limits may be stale".to_owned(),
        ));
    }
    component((!silent.is_empty()).then(|| format!("shards without a leader that can commit: {silent:?}")))
}

fn store_health(node: &Node) -> ComponentHealth {
    component(node.disk_fault().map(|fault| fault.to_string()))
}

/// Checks whether the node is ready.
///
/// A node is ready when every shard has a leader, its replicas have caught up since it started, the limits are loaded,
/// and the disk has not failed.
#[cfg_attr(test, utoipa::path(
    get, path = "/ready",
    responses(
        (status = 200, description = "The node is ready"),
        (status = 503, description = "The node is not ready"),
    )
))]
pub(crate) async fn ready(State(api_service): State<Arc<ApiService>>) -> Result<&'static str, ProblemResponse> {
    let status = StatusCode::SERVICE_UNAVAILABLE.as_u16();
    let not_ready = |reason: NotReady| {
        let doubt = api_service.node().region_doubt().filter(|_| reason == NotReady::RegionPending);
        Problem::new(status, "Not ready", doubt.unwrap_or_else(|| reason.to_string()))
    };
    Ok(api_service.node().readiness().map(|()| "ready\n").map_err(not_ready)?)
}

/// Returns Prometheus metrics.
///
/// The size of the response does not depend on the number of buckets.
#[cfg_attr(test, utoipa::path(
    get, path = "/metrics",
    responses((status = 200, description = "The metrics in Prometheus text format", body = String, content_type = "text/plain"))
))]
pub(crate) async fn metrics(State(api_service): State<Arc<ApiService>>) -> Response {
    let gauges = ScrapedGauges {
        buckets: api_service.node().buckets_held(),
        bucket_bytes: api_service.node().bucket_bytes(),
        is_full: api_service.node().is_full() || api_service.node().is_out_of_shapes(),
        limits: api_service.node().limits().len(),
        shards_led: api_service.node().shard_status().iter().filter(|shard| shard.leads).count(),
        store_healthy: api_service.node().disk_fault().is_none(),
        last_backup_ms: api_service.node().history().last_backup_ms,
        is_paused: api_service.node().is_paused(),
    };

    // The sampler sets the gauge too, but up to a second after the first degraded response.
    if api_service.node().lacks_any_quorum() {
        api_service.telemetry().fallback(true);
    }
    api_service.telemetry().know(&api_service.node().limits());
    let text = api_service.telemetry().render(&gauges);
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
