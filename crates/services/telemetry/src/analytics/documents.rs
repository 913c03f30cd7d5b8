//! Converts measurements to API types.

use crate::LlmTotals;
use tollgate_adaptive::{Mode, Reason};
use tollgate_alerts::sample::{Batches, Requests, quantile_ms};
use tollgate_api::{
    BatchStats, BreakerState, GuardEvent, GuardSubject, LaneStats, LatencyStats, ModelCalls, NodeMode, RequestStats,
    SizeReason, json_name,
};
use tollgate_node::{GuardChange, GuardSubject as Changed};
use tollgate_upstreams::LaneStatus;

/// Converts an operating mode to its API type.
pub fn mode(mode: Mode) -> NodeMode {
    match mode {
        Mode::Normal => NodeMode::Normal,
        Mode::Reduced => NodeMode::Reduced,
        Mode::Emergency => NodeMode::Emergency,
    }
}

/// Converts a sample's numeric mode to its API type.
pub(crate) fn mode_of_number(number: u8) -> NodeMode {
    match number {
        0 => NodeMode::Normal,
        1 => NodeMode::Reduced,
        _ => NodeMode::Emergency,
    }
}

/// Converts a circuit breaker state to its API type.
pub fn breaker(state: tollgate_adaptive::BreakerState) -> BreakerState {
    match state {
        tollgate_adaptive::BreakerState::Closed => BreakerState::Closed,
        tollgate_adaptive::BreakerState::HalfOpen => BreakerState::HalfOpen,
        tollgate_adaptive::BreakerState::Open => BreakerState::Open,
    }
}

/// Converts the reason for a batch size to its API type.
pub fn size_reason(reason: Reason) -> SizeReason {
    match reason {
        Reason::Start => SizeReason::Start,
        Reason::Best => SizeReason::Best,
        Reason::Growth => SizeReason::Growth,
        Reason::Look => SizeReason::Look,
        Reason::Test => SizeReason::Test,
        Reason::Bisection => SizeReason::Bisection,
        Reason::Ceiling => SizeReason::Ceiling,
        Reason::CeilingProbe => SizeReason::CeilingProbe,
        Reason::Headroom => SizeReason::Headroom,
        Reason::HeadroomProbe => SizeReason::HeadroomProbe,
    }
}

/// Converts a mode, circuit breaker or sizing change to an API event.
pub fn event(change: &GuardChange) -> GuardEvent {
    let (subject, lane, from, to) = match &change.subject {
        Changed::Mode(from, to) => (GuardSubject::Mode, None, json_name(mode(*from)), json_name(mode(*to))),
        Changed::Breaker(lane, from, to) => {
            (GuardSubject::Breaker, Some(lane.clone()), json_name(breaker(*from)), json_name(breaker(*to)))
        }
        Changed::Sizes(are_frozen) => (GuardSubject::Sizing, None, sizing(!are_frozen), sizing(*are_frozen)),
    };
    GuardEvent {
        at_ms: change.at_ms,
        subject,
        breaker: lane,
        from,
        to,
        calls: change.calls.made,
        failed_calls: change.calls.failed,
        by: change.by.clone().filter(|by| !by.is_empty()),
    }
}

fn sizing(is_frozen: bool) -> String {
    if is_frozen { "frozen" } else { "adaptive" }.to_owned()
}

/// Converts a lane's batch and call statistics to their API type.
pub fn lane_stats(lane: &LaneStatus) -> LaneStats {
    LaneStats {
        batch_size: u64::from(lane.size),
        batch_size_reason: lane.size_reason.map(size_reason),
        concurrency: u64::from(lane.calls_at_once),
        batches: BatchStats {
            successful: lane.batches.successful,
            partial: lane.batches.partial,
            failed: lane.batches.failed,
        },
        calls: lane.calls,
        failed_calls: lane.failed_calls,
        unreported: lane.unreported,
    }
}

/// Converts a model's call totals to their API type.
pub(crate) fn model_calls(totals: &LlmTotals) -> ModelCalls {
    let LlmTotals { calls, failed, tokens, tokens_saved, cost_micros } = *totals;
    ModelCalls { calls, failed_calls: failed, tokens, tokens_saved, cost_micros }
}

/// Converts batch counts to their API type.
pub fn batch_stats(Batches { successful, partial, failed }: Batches) -> BatchStats {
    BatchStats { successful, partial, failed }
}

/// Converts request counts, and computes their latency percentiles.
pub fn request_stats(requests: &Requests) -> RequestStats {
    let Requests { allowed, denied, failed, degraded, latencies } = *requests;

    // Percentiles are interpolated within histogram buckets.
    let quantile = |q: f64| quantile_ms(&latencies, q);
    let latency_ms = LatencyStats { p50: quantile(0.5), p95: quantile(0.95), p99: quantile(0.99) };
    RequestStats { allowed, denied, failed, degraded, latency_ms }
}
