//! The standard Prometheus process metrics, and the machine's CPU utilization.

use crate::registry::MetricRegistry;
use crate::{names, totals};

/// Sets the process's gauges in `registry`, and appends its CPU time to `text`. Omits any that cannot be read.
pub(super) fn collect(registry: &MetricRegistry, text: &mut String) {
    let process = metrics_process::collector::collect();
    for (metric, value) in [
        (names::PROCESS_THREADS, process.threads),
        (names::PROCESS_VIRTUAL, process.virtual_memory_bytes),
        (names::PROCESS_RESIDENT, process.resident_memory_bytes),
        (names::PROCESS_START, process.start_time_seconds),
        (names::PROCESS_OPEN_FDS, process.open_fds),
        // 0 means unlimited.
        (names::PROCESS_MAX_FDS, process.max_fds.filter(|limit| *limit > 0)),
    ] {
        if let Some(value) = value {
            registry.gauge(&metric).set(value as f64);
        }
    }
    if let Some(seconds) = process.cpu_seconds_total {
        totals::write_counter(text, &names::PROCESS_CPU, seconds);
    }
}

/// The machine's CPU time since boot, in ticks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct ProcessorTime {
    used: u64,
    all: u64,
}

impl ProcessorTime {
    /// Reads the machine's CPU time. Returns zero if it is unavailable.
    pub(crate) fn now() -> Self {
        std::fs::read_to_string("/proc/stat").ok().as_deref().and_then(Self::parse).unwrap_or_default()
    }

    /// Parses the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal (proc(5)).
    fn parse(text: &str) -> Option<Self> {
        let fields = text.lines().next()?.strip_prefix("cpu ")?;
        let ticks: Vec<u64> = fields.split_whitespace().map_while(|field| field.parse().ok()).take(8).collect();
        let all = ticks.iter().sum();
        let idle = ticks.get(3)? + ticks.get(4)?;
        Some(Self { used: all - idle, all })
    }

    /// Returns the CPU utilization since `before`, 0 to 1.
    pub(crate) fn share_since(self, before: Self) -> f64 {
        let all = self.all.saturating_sub(before.all);
        if all == 0 { 0.0 } else { self.used.saturating_sub(before.used) as f64 / all as f64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_processor_time_is_that_of_a_span() {
        let time = |text: &str| ProcessorTime::parse(text).expect("it has all fields");
        let (before, now) = (time("cpu  10 0 10 70 10 0 0 0 5 0\ncpu0 1"), time("cpu  30 0 30 110 30 0 0 0 9 0"));
        assert_eq!(now.share_since(before), 0.4);
        assert_eq!(now.share_since(now), 0.0);
        assert_eq!(ProcessorTime::parse("intr 1"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn this_process_can_be_read() {
        let (registry, mut text) = (MetricRegistry::new(), String::new());
        collect(&registry, &mut text);
        assert!(text.contains("# TYPE tollgate_process_cpu_seconds_total counter\n"), "{text}");

        let gauges = registry.render();
        let positive = gauges.lines().filter(|line| line.starts_with("tollgate_process_") && !line.ends_with(" 0"));
        assert_eq!(positive.count(), 6, "{gauges}");
    }
}
