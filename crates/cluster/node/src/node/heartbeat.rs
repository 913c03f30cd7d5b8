//! The heartbeats of all groups that are led here, at one beat.
//!
//! Openraft has a timer for each group. Seventeen timers wake a node seventeen times for what one could do, and send seventeen
//! packets to each peer where one would hold them all. So they are off, and all groups beat together.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};
use tollgate_peers::groups::{MetaGroup, OpenGroups};

use crate::node::hosting::GroupHost;

/// Interval at which leaders tell their followers that they live: several times in the shortest election timeout.
const BEAT: Duration = Duration::from_millis(100);

/// Beats as long as it lives.
pub(crate) struct Heartbeat([AbortHandle; 2]);

impl Heartbeat {
    /// Begins to beat for group 0 and for the shards' groups that are `open`, and to check in with the other nodes.
    pub(crate) fn start(meta: Arc<MetaGroup>, open: OpenGroups, hosting: &GroupHost) -> Self {
        let checking_in = tokio::spawn(Arc::clone(&hosting.census).run(Arc::clone(&hosting.peers), Arc::clone(&meta)));
        let beating = tokio::spawn(async move {
            let mut beat = interval(BEAT);
            beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                beat.tick().await;
                meta.beat().await;
                for group in open.load_full().values() {
                    group.beat().await;
                }
            }
        });
        Self([beating.abort_handle(), checking_in.abort_handle()])
    }

    pub(crate) fn stop(&self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.stop();
    }
}
