//! The background task that wakes queued requests, expires lane state and updates the cluster's mode.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::decider::Decider;
use crate::modes::Modes;

/// Poll interval of the queues while requests are waiting.
const TURNS_EVERY: Duration = Duration::from_millis(10);

/// Interval for expiring lane state and checking the cluster's mode.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The background task for lanes. Runs until the decider is dropped.
pub(crate) struct BatchActor {
    decider: Weak<Decider>,
    modes: Arc<Modes>,
}

impl BatchActor {
    pub(crate) fn spawn(decider: &Arc<Decider>, modes: Arc<Modes>) {
        tokio::spawn(Self { decider: Arc::downgrade(decider), modes }.run());
    }

    async fn run(self) {
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_any_waiting = false;
        while let Some(decider) = self.decider.upgrade() {
            tokio::select! {
                _ = looks.tick() => {
                    for lane in decider.table.look_after() {
                        tokio::spawn(Arc::clone(&decider).count_overdue(lane));
                    }
                    decider.penalties.iter().for_each(|penalties| penalties.sweep());
                    self.modes.look_after();
                }
                () = sleep(TURNS_EVERY), if is_any_waiting => {}
                () = decider.queues.changed() => {}
            }
            is_any_waiting = decider.table.give_turns();
        }
    }
}
