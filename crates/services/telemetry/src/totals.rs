//! Exports the totals that a `metrics` handle cannot hold, through the exporter's formatting functions.
//!
//! Its counters are integers, and its histograms accept only single observations. Those would cost each decision a
//! clock reading and a stored value, although `request_counts` has already counted it in a bucket.

use metrics_exporter_prometheus::LabelSet;
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};

use crate::names::Metric;
use crate::registry::{key, latency_bounds_seconds};
use crate::request_counts::Totals;

/// Appends a counter with a fractional value.
pub(super) fn write_counter(text: &mut String, metric: &Metric, value: f64) {
    write_header(text, metric, "counter");
    write_metric_line::<f64, _>(text, metric.name, None, &label_set(metric, None), None, value, None);
    text.push('\n');
}

/// Appends histograms of decision latency: one for each endpoint, or one without a label.
pub(super) fn write_latencies<'a>(
    text: &mut String,
    metric: &Metric,
    endpoints: impl IntoIterator<Item = (Option<&'a str>, Totals)>,
) {
    write_header(text, metric, "histogram");
    for (endpoint, Totals { requests, took_ns }) in endpoints {
        let labels = label_set(metric, endpoint);
        let bounds = latency_bounds_seconds().map(|bound| bound.to_string());

        // The text format uses cumulative counts, unlike the stored buckets.
        let mut count = 0;
        for (bound, in_bucket) in bounds.iter().map(String::as_str).chain(["+Inf"]).zip(requests.latencies) {
            count += in_bucket;
            write_metric_line(text, metric.name, Some("bucket"), &labels, Some(("le", bound)), count, None);
        }
        write_metric_line::<f64, _>(text, metric.name, Some("sum"), &labels, None, took_ns as f64 / 1e9, None);
        write_metric_line::<f64, _>(text, metric.name, Some("count"), &labels, None, count, None);
    }
    text.push('\n');
}

fn write_header(text: &mut String, metric: &Metric, kind: &str) {
    write_help_line(text, metric.name, None, None, metric.help);
    write_type_line(text, metric.name, None, None, kind);
}

fn label_set(metric: &Metric, endpoint: Option<&str>) -> LabelSet {
    let label = endpoint.map(|endpoint| ("endpoint", endpoint));
    LabelSet::from_key_and_global(&key(metric, label.as_slice()), &Default::default())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::request_counts::RequestCounts;

    fn text_of(endpoint: Option<&str>) -> String {
        let (counts, mut text) = (RequestCounts::default(), String::new());
        for took_ns in [25_000, 25_001, 500_000_000, 2_000_000_000] {
            counts.decided(1, true, false, Duration::from_nanos(took_ns));
        }
        write_latencies(&mut text, &Metric { name: "taken_seconds", help: "How long." }, [(endpoint, counts.totals())]);
        text
    }

    #[test]
    fn buckets_are_cumulative() {
        let first = r#"# HELP taken_seconds How long.
# TYPE taken_seconds histogram
taken_seconds_bucket{le="0.000025"} 1
"#;
        let last = r#"taken_seconds_bucket{le="0.5"} 3
taken_seconds_bucket{le="1"} 3
taken_seconds_bucket{le="+Inf"} 4
taken_seconds_sum 2.500050001
taken_seconds_count 4

"#;
        let text = text_of(None);
        assert!(text.starts_with(first) && text.ends_with(last), "{text}");
    }

    #[test]
    fn the_label_is_escaped_and_precedes_the_bound() {
        let text = text_of(Some("a\"\\\n"));
        assert!(text.contains(r#"taken_seconds_bucket{endpoint="a\"\\\n",le="+Inf"} 4"#), "{text}");
        assert!(text.contains(r#"taken_seconds_count{endpoint="a\"\\\n"} 4"#), "{text}");
    }
}
