//! Configures the adaptive batching lanes and reports the node's load to them.

use std::sync::Arc;

use tollgate_adaptive::{BreakerOptions, LoadRule, PenaltyRule};
use tollgate_alerts::sample::{Sample, quantile_ms};
use tollgate_config::{CircuitBreaker, Config, Load, LoadSignal, Queue};
use tollgate_telemetry::Telemetry;
use tollgate_upstreams::{LaneOptions, Lanes};

/// Settings of the lanes.
pub(crate) fn lane_options(config: &Config) -> LaneOptions {
    let Queue { max_size, batch_size, max_batch_size, sizing, latency, ref weights } = config.queue;
    let CircuitBreaker { threshold, timeout, error_rate, min_calls, probes, slow_call, open_share } =
        config.circuit_breaker;
    let items = |items: u64| u32::try_from(items).unwrap_or(u32::MAX);
    LaneOptions {
        sizing,
        initial_size: items(batch_size.min(max_batch_size)),
        max_size: items(max_batch_size),
        latency,
        max_queued: usize::try_from(max_size).unwrap_or(usize::MAX),
        weights: weights.clone(),
        breaker: BreakerOptions {
            threshold,
            timeout,
            error_rate: error_rate / 100.0,
            min_calls,
            probes,
            slow_call,
            open_share: open_share / 100.0,
        },
        penalty: config.penalty.map(|penalty| PenaltyRule { after: penalty.after, lasts: penalty.lasts }),
    }
}

/// Every second, updates the load factor of adaptive limits and exports queue and circuit breaker metrics.
/// Also adds the decisions on batch items to the recording.
pub(crate) fn watch(load: Option<Load>, telemetry: &Arc<Telemetry>, lanes: &Arc<Lanes>) {
    let recording = Arc::clone(telemetry);
    lanes.observe_items(Box::new(move |request, verdict, items| recording.record_uncounted(verdict, request, items)));

    let (mut samples, lanes) = (telemetry.subscribe("lanes"), Arc::downgrade(lanes));
    let telemetry = Arc::clone(telemetry);
    tokio::spawn(async move {
        while let Some(sample) = samples.next().await
            && let Some(lanes) = lanes.upgrade()
        {
            let (length, places) = lanes.fullest_queue();
            telemetry.lane_queue(length, places);
            let (worst, trips) = lanes.breakers();
            telemetry.breakers(worst, trips);
            if let Some(load) = load {
                let rule = LoadRule { from: load.from, to: load.to, least: load.least * 10 };
                lanes.observe_load(rule.part(reading(load.signal, &sample)));
            }
        }
    });
}

fn reading(signal: LoadSignal, sample: &Sample) -> f64 {
    match signal {
        LoadSignal::Processor => sample.processor * 100.0,
        LoadSignal::ResponseTime => quantile_ms(&sample.requests.latencies, 0.99).unwrap_or(0.0),
    }
}
