//! The standard Prometheus process metrics.

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::text::{header, line};
use crate::names;
use crate::names::Metric;

/// Content of `/proc/self/stat`; fields 14, 15, 20, 22, 23 and 24 of proc(5).
#[derive(Debug, PartialEq)]
struct Stat {
    cpu_ticks: u64,
    threads: u64,
    /// Process start time, in ticks since boot.
    started_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

/// Appends the process metrics in the Prometheus text format. Omits any that cannot be read.
pub(super) fn render(text: &mut String) {
    if let Some(stat) = read("/proc/self/stat").as_deref().and_then(Stat::parse) {
        stat.render(text);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        // Exclude the descriptor used to list the directory.
        gauge(text, &names::PROCESS_OPEN_FDS, open.count().saturating_sub(1) as f64);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        gauge(text, &names::PROCESS_MAX_FDS, limit as f64);
    }
}

fn gauge(text: &mut String, metric: &Metric, value: f64) {
    show(text, metric, "gauge", value);
}

fn show(text: &mut String, metric: &Metric, kind: &str, value: f64) {
    header(text, metric, kind);
    line(text, format_args!("{} {value}\n", metric.name));
}

fn read(path: &str) -> Option<String> {
    std::fs::read_to_string(path).ok()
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
        read("/proc/stat").as_deref().and_then(Self::parse).unwrap_or_default()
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

/// When the machine booted, in seconds since 1970.
fn boot_time(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix("btime ")).and_then(|seconds| seconds.trim().parse().ok())
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The parenthesized program name can contain any character.
        let (_, fields) = text.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();

        // Field 3 is the first after the name.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            started_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }

    fn render(&self, text: &mut String) {
        let ticks_per_second = clock_ticks_per_second() as f64;
        show(text, &names::PROCESS_CPU, "counter", self.cpu_ticks as f64 / ticks_per_second);
        gauge(text, &names::PROCESS_THREADS, self.threads as f64);
        gauge(text, &names::PROCESS_VIRTUAL, self.virtual_bytes as f64);
        gauge(text, &names::PROCESS_RESIDENT, (self.resident_pages * page_size() as u64) as f64);
        if let Some(booted) = read("/proc/stat").as_deref().and_then(boot_time) {
            gauge(text, &names::PROCESS_START, booted as f64 + self.started_ticks as f64 / ticks_per_second);
        }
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

    #[test]
    fn the_fields_are_found_behind_a_name_with_anything_in_it() {
        let text =
            "7 (a) b (c) S 1 7 7 0 -1 4194304 100 0 0 0 150 50 0 0 20 0 9 0 12345 4096000 250 18446744073709551615 1";
        let expected =
            Stat { cpu_ticks: 200, threads: 9, started_ticks: 12_345, virtual_bytes: 4_096_000, resident_pages: 250 };
        assert_eq!(Stat::parse(text), Some(expected));
        assert_eq!(Stat::parse("7 (tollgate"), None);
    }

    #[test]
    fn the_kernel_says_when_it_booted() {
        assert_eq!(boot_time("cpu 1 2\nbtime 1700000000\nprocesses 3\n"), Some(1_700_000_000));
        assert_eq!(boot_time("cpu 1 2\n"), None);
    }

    #[test]
    fn this_process_can_be_read() {
        let text = read("/proc/self/stat").expect("there is a /proc");
        assert!(Stat::parse(&text).is_some_and(|stat| stat.threads > 0 && stat.resident_pages > 0), "{text}");
    }
}
