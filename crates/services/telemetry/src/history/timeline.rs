//! A node's decisions in each second of the last hour.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tollgate_alerts::sample::Requests;

use super::ring::{Count, RequestSlot};

/// An hour, and ten seconds for aligning the points of a plot. Older seconds are dropped, which bounds it at 304 KiB.
const MAX_SECONDS: usize = 3_610;

/// Decisions by second. Readers select seconds by age, so merging timelines does not depend on the nodes' clocks.
#[derive(Default)]
pub struct Timeline {
    seconds: Mutex<Seconds>,
    /// The decisions since the last sample that have no latency: batches and slices.
    untimed_allowed: AtomicU64,
    untimed_denied: AtomicU64,
}

#[derive(Default)]
struct Seconds {
    uptime_s: u64,
    /// Newest first.
    slots: VecDeque<RequestSlot>,
}

impl Timeline {
    /// Counts decisions that samples do not include.
    pub(crate) fn count_untimed(&self, decisions: u64, is_allowed: bool) {
        let counter = if is_allowed { &self.untimed_allowed } else { &self.untimed_denied };
        counter.fetch_add(decisions, Ordering::Relaxed);
    }

    /// Adds the requests of a sample taken `now_s` seconds after startup.
    pub(crate) fn add(&self, now_s: u64, mut requests: Requests) {
        let [allowed, denied] =
            [&self.untimed_allowed, &self.untimed_denied].map(|counter| counter.swap(0, Ordering::Relaxed));
        Requests::add(&mut requests, &Requests { allowed, denied, ..Requests::default() });

        let mut seconds = self.seconds.lock();
        for _ in (seconds.uptime_s..now_s).take(MAX_SECONDS) {
            seconds.slots.truncate(MAX_SECONDS - 1);
            seconds.slots.push_front(RequestSlot::default());
        }
        seconds.uptime_s = seconds.uptime_s.max(now_s);
        if let Some(slot) = seconds.slots.front_mut() {
            requests.add_to(slot);
        }
    }

    /// Returns the time of the latest sample, in seconds since startup.
    pub fn uptime_s(&self) -> u64 {
        self.seconds.lock().uptime_s
    }

    /// Sums the latest `span_s` seconds.
    pub fn latest(&self, span_s: usize) -> Requests {
        self.points(0..span_s, span_s).pop().unwrap_or_default()
    }

    /// Sums the seconds of these ages into points of `step_s` seconds, newest first. The points end at startup.
    pub fn points(&self, ages_s: std::ops::Range<usize>, step_s: usize) -> Vec<Requests> {
        let mut points = Vec::new();
        for (index, slot) in self.seconds.lock().slots.iter().take(ages_s.end).skip(ages_s.start).enumerate() {
            let point = index / step_s.max(1);
            points.resize(point + 1, Requests::default());
            Count::add(&mut points[point], slot);
        }
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_sum_seconds_by_age() {
        for (claim, samples, ages_s, step_s, expected) in [
            ("no sample", &[][..], 0..60, 1, &[][..]),
            ("points end at startup", &[1, 2, 3], 0..60, 2, &[5, 1]),
            ("a range of ages", &[1, 2, 3, 4], 1..3, 1, &[3, 2]),
            ("a stall leaves empty seconds", &[1, 4], 0..60, 1, &[4, 0, 0, 1]),
            ("two samples in one second", &[1, 1], 0..60, 1, &[2]),
            ("old seconds are dropped", &[1, 1_000_000], 0..usize::MAX, MAX_SECONDS, &[1_000_000]),
        ] {
            let timeline = Timeline::default();
            samples.iter().for_each(|&now_s| timeline.add(now_s, Requests { allowed: now_s, ..Requests::default() }));
            let allowed: Vec<_> = timeline.points(ages_s, step_s).iter().map(|point| point.allowed).collect();
            assert_eq!(allowed, expected, "{claim}");
        }
    }
}
