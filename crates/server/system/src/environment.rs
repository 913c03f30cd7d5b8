//! Implements the clock and entropy traits with system calls.
#![expect(clippy::disallowed_types, reason = "here time comes in from outside")]

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use tollgate_limiter::ClockReading;
use tollgate_peers::environment::{Clock, Entropy};

/// The machine's clocks.
pub struct SystemClock {
    boot: u128,
    /// Offset of this time namespace. Readings exclude it, because the next process may run in another namespace.
    offset_ns: i64,
}

impl SystemClock {
    /// Reads the boot ID, so that monotonic readings stay comparable across process restarts.
    pub fn detect() -> Self {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let bits = boot.and_then(|id| u128::from_str_radix(&id.trim().replace('-', ""), 16).ok());
        let offsets = std::fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();

        // Without a kernel boot ID, use a random one so that two boots never match. Restarts then rely on the wall
        // clock.
        Self { boot: bits.unwrap_or_else(|| OsEntropy.bits()), offset_ns: boottime_offset_ns(&offsets).unwrap_or(0) }
    }
}

impl Clock for SystemClock {
    fn read(&self) -> ClockReading {
        ClockReading { mono_ns: self.mono_ns(), wall_ns: wall_ns(), boot: self.boot }
    }

    fn mono_ns(&self) -> i64 {
        // This clock advances during suspend, so leases expire on time.
        nanos(rustix::time::clock_gettime(rustix::time::ClockId::Boottime)).saturating_sub(self.offset_ns)
    }
}

/// Reads the line `boottime SECONDS NANOSECONDS` of time_namespaces(7).
fn boottime_offset_ns(offsets: &str) -> Option<i64> {
    let mut figures = offsets.lines().find_map(|line| line.strip_prefix("boottime"))?.split_whitespace();
    Some(nanos(rustix::time::Timespec {
        tv_sec: figures.next()?.parse().ok()?,
        tv_nsec: figures.next()?.parse().ok()?,
    }))
}

/// Returns Unix time in nanoseconds. The wall clock may be wrong and may jump.
fn wall_ns() -> i64 {
    let nanos = |span: Duration| i64::try_from(span.as_nanos()).unwrap_or(i64::MAX);
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or_else(|before| -nanos(before.duration()), nanos)
}

fn nanos(time: rustix::time::Timespec) -> i64 {
    time.tv_sec.saturating_mul(1_000_000_000).saturating_add(time.tv_nsec)
}

/// The kernel's random numbers.
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn bits(&self) -> u128 {
        thread_local! {
            /// Prefetched random values, because an LLM call needs several. A node never forks, so none is reused.
            static UNUSED: RefCell<Vec<[u8; 16]>> = const { RefCell::new(Vec::new()) };
        }
        UNUSED.with_borrow_mut(|unused| {
            if unused.is_empty() {
                unused.resize(64, [0; 16]);
                getrandom::fill(unused.as_flattened_mut()).expect("getrandom succeeds after boot");
            }
            u128::from_le_bytes(unused.pop().expect("the buffer was just refilled"))
        })
    }
}
