//! Helpers for writing the Prometheus text format.

use std::fmt::{Arguments, Write};

use crate::names::Metric;

/// Appends a metric's `HELP` and `TYPE` lines.
pub(super) fn header(text: &mut String, metric: &Metric, kind: &str) {
    let Metric { name, help } = metric;
    line(text, format_args!("# HELP {name} {help}"));
    line(text, format_args!("# TYPE {name} {kind}"));
}

/// Appends a line.
pub(super) fn line(text: &mut String, line: Arguments<'_>) {
    writeln!(text, "{line}").expect("writing to a String cannot fail");
}

/// Escapes the value of a label.
pub(super) fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
