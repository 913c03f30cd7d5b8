//! Tracks a log's line counts, time span and parse errors.

use tollgate_limiter::ShardTime;

use super::log_line::LineProblem;

/// Maximum number of skipped lines to report individually.
const NAMED_LINES: usize = 5;

/// Log statistics that do not depend on the configuration.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// Lines that were read.
    pub(super) lines: u64,
    /// Lines that could not be parsed.
    pub(super) skipped: u64,
    /// The first skipped lines: 1-based line number and error.
    pub(super) named: Vec<(u64, LineProblem)>,
    /// Requests with an earlier timestamp than a preceding request.
    pub(super) out_of_order: u64,
    /// Maximum lag of an out-of-order request, in nanoseconds.
    pub(super) most_late_ns: i64,
    /// The earliest and the latest time of a request.
    pub(super) span: Option<(ShardTime, ShardTime)>,
    /// Why the log could not be read to its end.
    pub(super) damage: Option<String>,
}

impl Journal {
    /// Records a valid line.
    pub(super) fn request(&mut self, at: ShardTime) {
        self.lines += 1;
        let (first, last) = self.span.unwrap_or((at, at));
        self.out_of_order += u64::from(at < last);
        self.most_late_ns = self.most_late_ns.max(last.since(at));
        self.span = Some((first.min(at), last.max(at)));
    }

    /// Records a skipped line.
    pub(super) fn skip(&mut self, problem: LineProblem) {
        self.lines += 1;
        self.skipped += 1;
        if self.named.len() < NAMED_LINES {
            self.named.push((self.lines, problem));
        }
    }
}
