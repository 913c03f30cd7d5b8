//! Stores a node's counters and gauges, and renders them in the Prometheus text format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge};
use parking_lot::Mutex;

use crate::names::Metric;
use crate::text::{escaped, header, line};

/// Creates metric handles. A series starts at 0 and is never removed, so callers bound their label values.
pub(super) struct MetricRegistry(Mutex<BTreeMap<&'static str, Family>>);

/// The series of one metric.
struct Family {
    help: &'static str,
    kind: Kind,
    /// Values by their rendered labels. A gauge holds the bits of an `f64`.
    series: BTreeMap<String, Arc<AtomicU64>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Counter,
    Gauge,
}

impl MetricRegistry {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(super) fn counter(&self, metric: &Metric) -> Counter {
        self.counter_of(metric, &[])
    }

    /// Returns the counter with these `(name, value)` labels.
    pub(super) fn counter_of(&self, metric: &Metric, labels: &[(&'static str, &str)]) -> Counter {
        Counter::from_arc(self.series(metric, Kind::Counter, labels))
    }

    pub(super) fn gauge(&self, metric: &Metric) -> Gauge {
        self.gauge_of(metric, &[])
    }

    /// Returns the gauge with these `(name, value)` labels, set to 0.
    pub(super) fn gauge_of(&self, metric: &Metric, labels: &[(&'static str, &str)]) -> Gauge {
        let gauge = Gauge::from_arc(self.series(metric, Kind::Gauge, labels));
        gauge.set(0.0);
        gauge
    }

    /// Renders all series in the text exposition format.
    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        for (name, Family { help, kind, series }) in &*self.0.lock() {
            header(&mut text, &Metric { name, help }, if *kind == Kind::Counter { "counter" } else { "gauge" });
            for (labels, value) in series {
                let value = value.load(Ordering::Acquire);
                match kind {
                    Kind::Counter => line(&mut text, format_args!("{name}{labels} {value}")),
                    Kind::Gauge => line(&mut text, format_args!("{name}{labels} {}", f64::from_bits(value))),
                }
            }
            text.push('\n');
        }
        text
    }

    fn series(&self, metric: &Metric, kind: Kind, labels: &[(&'static str, &str)]) -> Arc<AtomicU64> {
        let mut families = self.0.lock();
        let family = families.entry(metric.name).or_insert(Family { help: metric.help, kind, series: BTreeMap::new() });
        debug_assert_eq!(family.kind, kind, "{} has two types", metric.name);
        Arc::clone(family.series.entry(render_labels(labels)).or_default())
    }
}

fn render_labels(labels: &[(&'static str, &str)]) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("{{{}}}", pairs.join(",")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_of_one_series_share_its_value_and_labels_are_escaped() {
        let registry = MetricRegistry::new();
        let (calls, load) = (Metric { name: "calls", help: "Calls." }, Metric { name: "load", help: "Load." });
        for (model, count) in [("a", 1), ("b\\\"\n", 0), ("a", 2)] {
            registry.counter_of(&calls, &[("model", model), ("kind", "chat")]).increment(count);
        }
        registry.gauge(&load).set(-0.5);

        let expected = r#"# HELP calls Calls.
# TYPE calls counter
calls{model="a",kind="chat"} 3
calls{model="b\\\"\n",kind="chat"} 0

# HELP load Load.
# TYPE load gauge
load -0.5

"#;
        assert_eq!(registry.render(), expected);
    }
}
