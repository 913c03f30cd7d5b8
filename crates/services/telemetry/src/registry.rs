//! A node's `metrics` recorder, which is that of `metrics-exporter-prometheus`.
//!
//! Each node has its own recorder instead of the global one, so nodes in one process share no series.

use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusRecorder};
use tollgate_alerts::sample::LATENCY_BOUNDS_US;

use crate::names::{self, Metric};

/// Powers of two, up to the maximum number of items per request.
const BATCH_SIZE_BOUNDS: [f64; 11] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1_024.0];

/// From a cached response to a day in the queue.
const JOB_BOUNDS_SECONDS: [f64; 14] =
    [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3_600.0, 21_600.0, 86_400.0];

/// The default of Prometheus clients, which dashboards of envoyproxy/ratelimit expect.
const DEFAULT_BOUNDS_SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The longest time for which a histogram stores an observation, at 16 bytes each. This is the exporter's default.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The recorder's interface requires this, and the exporter ignores it.
const METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

/// Creates metric handles. A series starts at 0 and is never removed, so callers bound their label values.
pub(super) struct MetricRegistry(Arc<PrometheusRecorder>);

impl MetricRegistry {
    pub(super) fn new() -> Self {
        let latency_bounds = latency_bounds_seconds();
        let histograms: [(Metric, &[f64]); 6] = [
            (names::COMMIT_SECONDS, &latency_bounds),
            (names::STORE_WRITE_SECONDS, &latency_bounds),
            (names::ENVOY_RESPONSE_SECONDS, &DEFAULT_BOUNDS_SECONDS),
            (names::BATCH_SIZE, &BATCH_SIZE_BOUNDS),
            (names::JOB_ATTEMPT_SECONDS, &JOB_BOUNDS_SECONDS),
            (names::JOB_MESSAGE_SECONDS, &JOB_BOUNDS_SECONDS),
        ];
        let mut builder = PrometheusBuilder::new();
        for (metric, bounds) in histograms {
            let matcher = Matcher::Full(metric.name.to_owned());
            builder = builder.set_buckets_for_metric(matcher, bounds).expect("every histogram has bounds");
        }
        Self(Arc::new(builder.build_recorder()))
    }

    pub(super) fn counter(&self, metric: &Metric) -> Counter {
        self.counter_of(metric, &[])
    }

    /// Returns the counter with these `(name, value)` labels.
    pub(super) fn counter_of(&self, metric: &Metric, labels: &[(&'static str, &str)]) -> Counter {
        self.0.describe_counter(metric.name.into(), None, metric.help.into());
        self.0.register_counter(&key(metric, labels), &METADATA)
    }

    pub(super) fn gauge(&self, metric: &Metric) -> Gauge {
        self.gauge_of(metric, &[])
    }

    /// Returns the gauge with these `(name, value)` labels, set to 0.
    pub(super) fn gauge_of(&self, metric: &Metric, labels: &[(&'static str, &str)]) -> Gauge {
        self.0.describe_gauge(metric.name.into(), None, metric.help.into());
        let gauge = self.0.register_gauge(&key(metric, labels), &METADATA);
        gauge.set(0.0);
        gauge
    }

    pub(super) fn histogram(&self, metric: &Metric) -> Histogram {
        self.histogram_of(metric, &[])
    }

    /// Returns the histogram with these `(name, value)` labels. [`Self::new`] must list its bounds.
    pub(super) fn histogram_of(&self, metric: &Metric, labels: &[(&'static str, &str)]) -> Histogram {
        self.0.describe_histogram(metric.name.into(), None, metric.help.into());
        self.0.register_histogram(&key(metric, labels), &METADATA)
    }

    /// Periodically moves the histograms' stored observations into their buckets, until the registry is dropped.
    pub(super) fn upkeep(&self) -> impl Future<Output = ()> + use<> {
        let recorder = Arc::downgrade(&self.0);
        async move {
            while let Some(recorder) = recorder.upgrade() {
                recorder.handle().run_upkeep();
                drop(recorder);
                tokio::time::sleep(UPKEEP_INTERVAL).await;
            }
        }
    }

    /// Renders all series in the text exposition format. They are sorted, because the exporter's order is random.
    pub(super) fn render(&self) -> String {
        let text = self.0.handle().render();
        let mut families: Vec<_> = text.split_terminator("\n\n").map(sort_series).collect();
        families.sort_unstable();
        families.concat()
    }
}

/// Sorts the lines after `HELP` and `TYPE`, except those of a histogram, whose buckets must ascend.
fn sort_series(family: &str) -> String {
    let mut lines: Vec<_> = family.split('\n').collect();
    if let [_help, kind, series @ ..] = &mut lines[..]
        && !kind.ends_with(" histogram")
    {
        series.sort_unstable();
    }
    lines.join("\n") + "\n\n"
}

/// Returns the bounds of the latency histograms, which are those of samples.
pub(super) fn latency_bounds_seconds() -> [f64; LATENCY_BOUNDS_US.len()] {
    LATENCY_BOUNDS_US.map(|bound_us| bound_us as f64 / 1e6)
}

/// Returns the key of a series.
pub(super) fn key(metric: &Metric, labels: &[(&'static str, &str)]) -> Key {
    // The exporter takes a backslash before a quote or another backslash for an escape, and drops it. It keeps a pair.
    let labels = labels.iter().map(|(name, value)| Label::new(*name, value.replace('\\', r"\\")));
    Key::from_parts(metric.name, labels.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: Metric = Metric { name: "calls", help: "Calls." };

    #[test]
    fn handles_of_one_series_share_its_value_and_labels_are_escaped() {
        let registry = MetricRegistry::new();
        for (model, count) in [("a", 1), ("b\\\"\n", 0), ("a", 2), (r"c\\d\n\", 4)] {
            registry.counter_of(&CALLS, &[("model", model), ("kind", "chat")]).increment(count);
        }
        registry.gauge(&Metric { name: "load", help: "Load." }).set(-0.5);

        let expected = r#"# HELP calls Calls.
# TYPE calls counter
calls{model="a",kind="chat"} 3
calls{model="b\\\"\n",kind="chat"} 0
calls{model="c\\\\d\\n\\",kind="chat"} 4

# HELP load Load.
# TYPE load gauge
load -0.5

"#;
        assert_eq!(registry.render(), expected);
    }

    #[test]
    fn registries_share_no_series() {
        let (one, other) = (MetricRegistry::new(), MetricRegistry::new());
        one.counter(&CALLS).increment(1);
        assert_eq!(other.render(), "");
    }

    #[tokio::test(start_paused = true)]
    async fn upkeep_loses_no_observation_and_ends_with_the_registry() {
        let registry = MetricRegistry::new();
        let upkeep = tokio::spawn(registry.upkeep());
        let sizes = registry.histogram(&names::BATCH_SIZE);
        sizes.record(2.0);
        tokio::time::sleep(2 * UPKEEP_INTERVAL).await;
        sizes.record(3.0);

        let expected = r#"# TYPE tollgate_batch_size histogram
tollgate_batch_size_bucket{le="1"} 0
tollgate_batch_size_bucket{le="2"} 1
tollgate_batch_size_bucket{le="4"} 2
"#;
        let text = registry.render();
        assert!(text.contains(expected) && text.contains("tollgate_batch_size_sum 5\n"), "{text}");

        drop(registry);
        tokio::time::timeout(2 * UPKEEP_INTERVAL, upkeep).await.expect("it ends").expect("it does not panic");
    }
}
