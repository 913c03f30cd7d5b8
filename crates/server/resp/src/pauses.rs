//! Detects that the process has not run for a while, as after `SIGSTOP` or the migration of a virtual machine.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(250);

/// A gap between two ticks that counts as a pause. It delays a tick for as long as an overloaded node delays a request.
const MIN_GAP: Duration = Duration::from_millis(750);

/// Time in which the node reads the input that has arrived during a pause.
const CATCH_UP: Duration = Duration::from_millis(500);

/// The recent ticks of a timer.
pub(crate) struct Pauses(Mutex<Ticks>);

struct Ticks {
    latest: Instant,
    /// The end of the last pause, if there was one.
    resumed: Option<Instant>,
}

impl Pauses {
    /// Starts a timer, which runs until the result is dropped.
    pub(crate) fn watch() -> Arc<Self> {
        let pauses = Arc::new(Self(Mutex::new(Ticks { latest: Instant::now(), resumed: None })));
        tokio::spawn(tick(Arc::downgrade(&pauses)));
        pauses
    }

    /// Returns whether input that is read now may have waited through a pause.
    pub(crate) fn has_just_ended(&self, now: Instant) -> bool {
        // After a pause, a connection can run before the timer does.
        let mut ticks = self.0.lock();
        ticks.record(now);
        ticks.resumed.is_some_and(|resumed| now - resumed < CATCH_UP)
    }
}

impl Ticks {
    fn record(&mut self, now: Instant) {
        if now - self.latest >= MIN_GAP {
            self.resumed = Some(now);
        }
        self.latest = self.latest.max(now);
    }
}

async fn tick(pauses: Weak<Pauses>) {
    while pauses.upgrade().map(|pauses| pauses.0.lock().record(Instant::now())).is_some() {
        sleep(TICK).await;
    }
}
