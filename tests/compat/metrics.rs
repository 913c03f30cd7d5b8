//! Checks that metric names, types, label names and histogram bounds stay compatible.

use crate::fixture::{Fixture, replaced};
use crate::surface::{Surface, assert_reported};

/// The response of `/metrics` at the end of the recorded conversation, which gives every metric a series.
pub(crate) const METRICS: &str = "metrics.txt.xz";

/// The incompatible changes between two texts in the Prometheus format.
pub(crate) fn breaks(recorded: &str, current: &str) -> Vec<String> {
    surface(recorded).breaks_in(&surface(current))
}

fn surface(text: &str) -> Surface {
    let mut surface = Surface::default();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# HELP")) {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            surface.offer(format!("{name} is a {kind}"));
            continue;
        }
        let (name, labels) = line.split_once(['{', ' ']).expect("a sample has a value");
        surface.offer(name);
        for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once('=')) {
            surface.offer(format!("{name} has the label {label}"));
            if label == "le" {
                let bound = value.split('"').nth(1).expect("the value is quoted");
                surface.offer(format!("{name} has the bound {bound}"));
            }
        }
    }
    surface
}

#[test]
fn planted_breaks_are_reported_and_additions_pass() {
    let recorded = Fixture::BASELINE.text(METRICS);
    for (from, to, expected) in [
        ("tollgate_redis_available", "tollgate_redis_up", "removed or changed: tollgate_redis_available"),
        ("tollgate_nodes gauge", "tollgate_nodes counter", "removed or changed: tollgate_nodes is a gauge"),
        (",kind=", ",type=", "removed or changed: tollgate_llm_tokens_total has the label kind"),
        ("le=\"512\"", "le=\"500\"", "removed or changed: tollgate_batch_size_bucket has the bound 512"),
        ("{queue=", "{more=\"a\",queue=", ""),
        ("# TYPE tollgate_nodes gauge", "more 1\n# TYPE tollgate_nodes gauge", ""),
    ] {
        assert_reported(&breaks(&recorded, &replaced(&recorded, from, to)), expected);
    }
}
