//! Detects that the process has not run for a while, as after `SIGSTOP` or the migration of a virtual machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(250);

/// A gap between two ticks that counts as a pause. It delays a tick for as long as an overloaded node delays a request.
const MIN_GAP: Duration = Duration::from_millis(750);

/// Time in which the node reads the input that has arrived during a pause.
const CATCH_UP: Duration = Duration::from_millis(500);

/// The recent ticks of a timer. Every command reads them, so they need no lock. Times are milliseconds since `start`.
pub(crate) struct Pauses {
    start: Instant,
    latest_tick_ms: AtomicU64,
    /// The end of the [`CATCH_UP`] after the last pause.
    caught_up_ms: AtomicU64,
}

impl Pauses {
    /// Starts a timer, which runs until the result is dropped.
    pub(crate) fn watch() -> Arc<Self> {
        let pauses = Arc::new(Self { start: Instant::now(), latest_tick_ms: 0.into(), caught_up_ms: 0.into() });
        tokio::spawn(tick(Arc::downgrade(&pauses)));
        pauses
    }

    /// Returns whether input that is read now may have waited through a pause.
    #[inline]
    pub(crate) fn has_just_ended(&self, now: Instant) -> bool {
        // After a pause, a connection can run before the timer does.
        self.is_tick_overdue(now) || self.since_start_ms(now) < self.caught_up_ms.load(Ordering::Relaxed)
    }

    fn is_tick_overdue(&self, now: Instant) -> bool {
        self.since_start_ms(now) >= self.latest_tick_ms.load(Ordering::Acquire) + MIN_GAP.as_millis() as u64
    }

    fn record_tick(&self, now: Instant) {
        if self.is_tick_overdue(now) {
            self.caught_up_ms.store(self.since_start_ms(now + CATCH_UP), Ordering::Relaxed);
        }
        self.latest_tick_ms.store(self.since_start_ms(now), Ordering::Release);
    }

    fn since_start_ms(&self, time: Instant) -> u64 {
        (time - self.start).as_millis() as u64
    }
}

async fn tick(pauses: Weak<Pauses>) {
    while pauses.upgrade().map(|pauses| pauses.record_tick(Instant::now())).is_some() {
        sleep(TICK).await;
    }
}
