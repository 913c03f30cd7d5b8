//! Returns free memory to the system. Otherwise an idle node keeps the memory of its last peak.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{io, thread};

use rustix::time::{ClockId, clock_gettime};

use crate::thread_cache;

const INTERVAL: Duration = Duration::from_secs(1);

/// CPU time in one interval from which the process counts as busy. Heartbeats and ticks alone take much less.
const BUSY_CPU_TIME: Duration = Duration::from_millis(100);

/// Intervals between the releases of a busy process. A release locks the heaps for milliseconds, and a busy process soon
/// needs the same pages again.
const BUSY_INTERVALS: u32 = 15;

/// Freed bytes that justify a trim of the C library's heaps, which visits every free block.
const TRIM_BYTES: usize = 1 << 20;

/// Bytes that were returned to the C library since the last trim.
static FREED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Starts a thread that releases free memory every second, or every 15 seconds while the process is busy.
/// Only the owning thread releases a page of mimalloc, or empties a cache. A thread that sleeps keeps both.
///
/// # Errors
/// The thread could not be started.
#[expect(clippy::disallowed_methods, reason = "the allocator runs outside the runtime, in real time")]
pub fn release_in_background() -> io::Result<()> {
    let releasing = thread::Builder::new().name("allocator".to_owned()).spawn(|| {
        let mut schedule = Schedule::default();
        loop {
            let before = cpu_time();
            thread::sleep(INTERVAL);
            if schedule.end_interval(cpu_time().saturating_sub(before)) {
                release();
            }
        }
    });
    releasing.map(drop)
}

#[inline]
pub(crate) fn note_freed(bytes: usize) {
    FREED_BYTES.fetch_add(bytes, Ordering::Relaxed);
}

#[derive(Default)]
struct Schedule {
    busy_intervals: u32,
}

impl Schedule {
    /// Counts an interval in which the process has used this CPU time. Returns whether a release is due.
    fn end_interval(&mut self, used: Duration) -> bool {
        self.busy_intervals = if used < BUSY_CPU_TIME { 0 } else { (self.busy_intervals + 1) % BUSY_INTERVALS };
        self.busy_intervals == 0
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

fn release() {
    thread_cache::expire();
    mimalloc::collect(true);
    if FREED_BYTES.load(Ordering::Relaxed) >= TRIM_BYTES {
        FREED_BYTES.store(0, Ordering::Relaxed);
        // SAFETY: `malloc_trim` is thread-safe and has no preconditions.
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        unsafe {
            libc::malloc_trim(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_process_postpones_a_release_for_a_bounded_time() {
        let mut schedule = Schedule::default();
        let used = |second| if (2..=33).contains(&second) { INTERVAL } else { Duration::from_millis(5) };
        let due: Vec<_> = (1..=35).filter(|second| schedule.end_interval(used(*second))).collect();
        assert_eq!(due, [1, 16, 31, 34, 35]);
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn free_memory_between_live_blocks_is_released() {
        let resident_pages = || -> usize {
            let sizes = std::fs::read_to_string("/proc/self/statm").expect("Linux reports them");
            sizes.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("it is a number")
        };
        let _releasing = crate::tests::RELEASING.lock();
        for bytes in [64 << 10, 3 << 10] {
            let blocks: Vec<_> = (0..(128 << 20) / bytes).map(|_| vec![1_u8; bytes]).collect();
            let peak = resident_pages();
            let live: Vec<_> = std::hint::black_box(blocks).into_iter().step_by(20).collect();

            release();
            assert!(resident_pages() < peak / 2, "{} of {peak} pages are resident", resident_pages());
            assert!(live.iter().flatten().all(|byte| *byte == 1));
        }
    }
}
