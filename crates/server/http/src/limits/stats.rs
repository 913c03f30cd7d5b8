//! Handler for `GET /v1/stats`, the node's recent request statistics.

use std::sync::Arc;

use axum::extract::State;
use tollgate_alerts::sample::DeniedKey;
use tollgate_api::{
    BreakerStats, DEFAULT_PREFIX, KeyDenials, LimitDenials, QueueStats, RequestStats, StatsAnswer, StatsWindows,
    WindowStats,
};
use tollgate_telemetry::analytics::documents;

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, not_found};
use tollgate_api_service::ApiService;
use tollgate_telemetry::{ComponentsStatus, History, Rolling, Window};
use tollgate_upstreams::{LaneName, LaneStatus};

/// Returns this node's recent request statistics.
///
/// An endpoint has its own statistics if a limit names it exactly. The remaining endpoints are aggregated as `other`.
/// Steps on counters are no decisions, and `GET /v1/counters` reports them instead.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/stats",
    params(
        ("endpoint" = Option<String>, Query, description = "Endpoint to report on. Defaults to all requests"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the endpoint's batches. Defaults to `app`"),
    ),
    responses(
        (status = 200, description = "The statistics", body = StatsAnswer),
        (status = 400, description = "A query parameter is invalid"),
        (status = 404, description = "The endpoint has no statistics of its own"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
) -> Result<axum::Json<StatsAnswer>, ProblemResponse> {
    let [endpoint, prefix] = parameters.only(["endpoint", "prefix"])?;
    let prefix = prefix.unwrap_or_else(|| DEFAULT_PREFIX.to_owned());
    let lane = match &endpoint {
        Some(endpoint) => api_service.lanes().status(LaneName { prefix, endpoint: endpoint.clone() }).await,
        None => None,
    };

    // An endpoint that receives batches has batch statistics even if no limit names it.
    if let (Some(endpoint), None) = (&endpoint, &lane) {
        api_service.telemetry().know(&api_service.node().limits());
        check_known(endpoint, &api_service.telemetry().endpoints())?;
    }

    let (history, components) = (api_service.telemetry().history(), api_service.telemetry().components());
    Ok(axum::Json(with_lane(stats(api_service.node().number(), endpoint, &history, &components), lane)))
}

/// Adds the status of the endpoint's lane, as reported by the node that owns it.
fn with_lane(answer: StatsAnswer, lane: Option<LaneStatus>) -> StatsAnswer {
    let Some(lane) = lane else { return answer };
    let (length, limit) = (lane.queued, lane.queue_limit);
    StatsAnswer {
        queue: QueueStats { length, limit, utilization: ratio(length, limit) },
        breaker: BreakerStats { state: documents::breaker(lane.breaker), trips: lane.trips },
        lane: Some(documents::lane_stats(&lane)),
        ..answer
    }
}

fn check_known(endpoint: &str, known: &[String]) -> Result<(), ProblemResponse> {
    if known.iter().any(|known| known == endpoint) {
        return Ok(());
    }
    let known = known.join(", ");
    Err(not_found(format!("the endpoint {endpoint:?} has no statistics of its own; these have: {known}")))
}

fn stats(node: u64, endpoint: Option<String>, history: &History, components: &ComponentsStatus) -> StatsAnswer {
    let window = |window: Window| window_stats(&history.rolling(window, endpoint.as_deref()));
    let windows = StatsWindows {
        one_minute: window(Window::Minute),
        fifteen_minutes: window(Window::Quarter),
        one_day: window(Window::Day),
    };

    StatsAnswer {
        endpoint,
        node,
        windows,
        queue: QueueStats {
            length: components.queue.length,
            limit: components.queue.limit,
            utilization: components.queue.utilization(),
        },
        breaker: BreakerStats { state: documents::breaker(components.breaker), trips: components.breaker_trips },
        mode: documents::mode(components.mode),
        lane: None,
        limits: history.denials().into_iter().map(|(name, denials)| LimitDenials { name, denials }).collect(),
        denied_keys: history.denied_keys().into_iter().map(key_denials).collect(),
    }
}

fn window_stats(rolling: &Rolling) -> WindowStats {
    let RequestStats { allowed, denied, failed, degraded, latency_ms } = documents::request_stats(&rolling.requests);
    let requests = rolling.requests.total();
    WindowStats {
        seconds: rolling.seconds,
        requests,
        allowed,
        denied,
        failed,
        degraded,
        requests_per_second: ratio(requests, rolling.seconds),
        error_rate: ratio(failed, requests),
        latency_ms,
        batches: rolling.batches.map(documents::batch_stats),
    }
}

/// Returns `part / whole`, or 0 if `whole` is 0.
fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

fn key_denials(DeniedKey { limit, key, denials }: DeniedKey) -> KeyDenials {
    KeyDenials { limit, key, denials }
}

#[cfg(test)]
mod tests {
    use tollgate_alerts::sample::Requests;

    use super::*;

    #[test]
    fn rates_are_of_what_is_known_and_0_of_nothing() {
        let requests = Requests { allowed: 60, denied: 30, failed: 10, ..Requests::default() };
        let stats = window_stats(&Rolling { seconds: 20, requests, batches: None });
        assert_eq!((stats.requests, stats.requests_per_second, stats.error_rate), (100, 5.0, 0.1));
        let stats = window_stats(&Rolling::default());
        assert_eq!((stats.requests_per_second, stats.error_rate, stats.latency_ms.p99), (0.0, 0.0, None));
    }
}
