//! Selects the seconds of a load that make up a p99.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::process::ticks_to_micros;

/// A sample that has not begun after this long fails the run.
const TIMEOUT_SECONDS: u32 = 120;

/// A longer pause of a core can delay more than 1% of a second's requests, and so determine their p99.
const MAX_STOLEN: Duration = Duration::from_millis(10);

/// A second of load, and the changes of the metrics during it.
pub(super) struct Second {
    pub(super) latencies: Vec<Duration>,
    /// See [`StealClock::elapsed`].
    pub(super) stolen: Duration,
    pub(super) events: f64,
    pub(super) has_snapshot: bool,
}

impl Second {
    fn is_interrupted(&self) -> bool {
        self.stolen > MAX_STOLEN
    }
}

/// Consecutive seconds, at least one.
pub(super) struct Sample(Vec<Second>);

impl Sample {
    /// Samples the first run of wanted seconds. It ends early once `longest` of them are uninterrupted.
    pub(super) fn take(
        longest: usize,
        mut observe_second: impl FnMut() -> Result<Second>,
        is_wanted: impl Fn(&Second) -> bool,
    ) -> Result<Self> {
        let mut sample = Self(Vec::new());
        for _ in 0..TIMEOUT_SECONDS {
            let second = observe_second()?;
            if is_wanted(&second) {
                sample.0.push(second);
            } else if !sample.0.is_empty() {
                break;
            }
            if sample.uninterrupted().count() == longest {
                break;
            }
        }
        ensure!(!sample.0.is_empty(), "the metrics showed no such second within {TIMEOUT_SECONDS} s");
        Ok(sample)
    }

    pub(super) fn seconds(&self) -> impl Iterator<Item = &Second> {
        self.0.iter()
    }

    /// The p99 of the seconds in which the hypervisor paused no core, or of all if those are fewer than half.
    pub(super) fn p99_millis(&self) -> f64 {
        let is_representative = 2 * self.uninterrupted().count() >= self.0.len();
        if is_representative { p99_millis(self.uninterrupted()) } else { p99_millis(self.0.iter()) }
    }

    fn uninterrupted(&self) -> impl Iterator<Item = &Second> {
        self.0.iter().filter(|second| !second.is_interrupted())
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p99 {:.2} ms in {} s", self.p99_millis(), self.0.len())?;
        match self.0.len() - self.uninterrupted().count() {
            0 => Ok(()),
            interrupted => write!(f, " ({:.2} ms with {interrupted} s interrupted)", p99_millis(self.0.iter())),
        }
    }
}

fn p99_millis<'a>(seconds: impl Iterator<Item = &'a Second>) -> f64 {
    let mut latencies: Vec<_> = seconds.flat_map(|second| &second.latencies).collect();
    let rank = latencies.len() * 99 / 100;
    latencies.select_nth_unstable(rank).1.as_secs_f64() * 1e3
}

/// The time for which a hypervisor has withheld each core, in clock ticks since boot.
pub(super) struct StealClock(Vec<u64>);

impl StealClock {
    pub(super) fn now() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?).context("no steal time in /proc/stat")
    }

    /// Returns the most time that one core has lost since this reading.
    pub(super) fn elapsed(&self) -> Result<Duration> {
        let ticks = Self::now()?.0.iter().zip(&self.0).map(|(now, before)| now.saturating_sub(*before)).max();
        Ok(Duration::from_micros(ticks_to_micros(ticks.unwrap_or(0))))
    }

    /// The first line has the totals. In each, steal is the eighth number.
    fn parse(stat: &str) -> Option<Self> {
        let cores = stat.lines().skip(1).take_while(|line| line.starts_with("cpu"));
        cores.map(|line| line.split_whitespace().nth(8)?.parse().ok()).collect::<Option<_>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_read_for_each_core() {
        let stat = "cpu  2 4 6 8 10 12 14 90 0 0\ncpu0 1 2 3 4 5 6 7 40 0 0\ncpu1 1 2 3 4 5 6 7 50 0 0\nctxt 9\n";
        assert_eq!(StealClock::parse(stat).unwrap().0, [40, 50]);
    }
}
