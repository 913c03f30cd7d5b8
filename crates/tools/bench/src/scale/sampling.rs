//! Selects the seconds of a load that make up a p99.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// A sample that has not begun after this long fails the run.
const TIMEOUT_SECONDS: u32 = 120;

/// A longer pause of the machine delays more than 1% of a second's requests, and so determines their p99.
const MAX_STOLEN: Duration = Duration::from_millis(10);

/// A second of load, and the changes of the metrics during it.
pub(super) struct Second {
    pub(super) latencies: Vec<Duration>,
    /// The growth of [`stolen_time`].
    pub(super) stolen: Duration,
    pub(super) events: f64,
    pub(super) has_snapshot: bool,
}

pub(super) struct Sample {
    pub(super) p99_millis: f64,
    pub(super) events: f64,
    seconds: usize,
    /// Seconds that were skipped because the hypervisor paused the machine.
    interrupted: usize,
}

impl Sample {
    /// Samples the first run of wanted seconds, up to `longest` of them.
    pub(super) fn take(
        longest: usize,
        mut observe_second: impl FnMut() -> Result<Second>,
        is_wanted: impl Fn(&Second) -> bool,
    ) -> Result<Self> {
        let (mut seconds, mut events, mut interrupted) = (Vec::new(), 0.0, 0);
        for _ in 0..TIMEOUT_SECONDS {
            let second = observe_second()?;
            match is_wanted(&second) {
                true if second.stolen > MAX_STOLEN => interrupted += 1,
                true => {
                    seconds.push(second.latencies);
                    events += second.events;
                }
                false if seconds.is_empty() => {}
                false => break,
            }
            if seconds.len() == longest {
                break;
            }
        }
        ensure!(
            !seconds.is_empty(),
            "no usable second within {TIMEOUT_SECONDS} s; {interrupted} were skipped because the hypervisor paused the machine"
        );
        Ok(Self { p99_millis: p99_millis(seconds.concat()), events, seconds: seconds.len(), interrupted })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p99 {:.2} ms in {} s ({} s skipped)", self.p99_millis, self.seconds, self.interrupted)
    }
}

fn p99_millis(mut latencies: Vec<Duration>) -> f64 {
    let rank = latencies.len() * 99 / 100;
    latencies.select_nth_unstable(rank).1.as_secs_f64() * 1e3
}

/// Returns the time since boot for which a hypervisor has withheld the cores, summed over all of them.
pub(super) fn stolen_time() -> Result<Duration> {
    // The first line is "cpu", followed by user, nice, system, idle, iowait, irq, softirq and steal: see proc_stat(5).
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks: u64 = stat.split_whitespace().nth(8).context("no steal time in /proc/stat")?.parse()?;
    Ok(Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second()))
}
