//! Heartbeats of a leader, and what their answers tell it.

use std::time::Duration;

use futures::future::BoxFuture;
use openraft::alias::InstantOf;
use tokio::time::Instant;

use super::Replica;
use crate::types::{LeaderId, TypeConfig};

/// When nothing was heard of a leader for so long, the election timeout is looked at, which is several times as long.
const UNHEARD: Duration = Duration::from_millis(250);

impl Replica {
    /// When a quorum last confirmed that this node leads; `None` when it does not, or none has yet.
    pub fn confirmed_at(&self) -> Option<Instant> {
        let leadership = self.leadership()?;
        self.quorum_acked().filter(|_| self.knows_all(leadership))
    }

    /// The leader was heard.
    pub(crate) fn leader_heard(&self) {
        *self.heard.lock() = Some(Instant::now());
    }

    fn is_leader_heard(&self) -> bool {
        let heard = *self.heard.lock();
        heard.is_some_and(|heard| heard.elapsed() < UNHEARD)
    }

    /// Tells the followers that this node leads, if it does; and if nobody is heard to, has the group look at its election timeout.
    ///
    /// Looking is a timer for each group, many times a second, for what hardly ever comes: so it is off while there is a leader.
    ///
    /// A leader that has heard no quorum for long falls silent, but for a while now and then. If it could be heard all the time, its
    /// followers would wait for it for ever, and nothing would be committed (Ongaro's dissertation, 6.2).
    pub fn beat(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Raft is blocked on a full disk, so a heartbeat would only queue behind the pending writes.
            if self.takes_nothing() {
                return;
            }

            let leadership = self.leadership();
            self.raft.runtime_config().tick(leadership.is_none() && !self.is_leader_heard());
            let acked = leadership.and_then(|_| self.quorum_acked());
            let is_silent = self.check_quorum.is_due(leadership, acked, Instant::now());

            // A group that has stopped is reported by `watch_failure`.
            if leadership.is_some()
                && !is_silent
                && let Err(error) = self.raft.trigger().heartbeat().await
            {
                tracing::debug!(group = %self.id, %error, "no heartbeat");
            }
        })
    }

    /// When a quorum last answered this node's heartbeats; `None` when it does not lead, or none has yet.
    fn quorum_acked(&self) -> Option<Instant> {
        if self.voters().len() == 1 {
            return Some(Instant::now());
        }
        let acked = self.raft.as_leader().ok()?.last_quorum_acked()?;

        // Openraft has an instant of its own around tokio's, and tells only how long ago it was.
        Instant::now().checked_sub(openraft::Instant::elapsed(&acked))
    }

    /// The leadership that this node holds, and when a quorum acknowledged it last, from the start of the group on; `None` when it does not
    /// lead, or the group has stopped. A node that is the only voter acknowledges itself all the time.
    pub fn acknowledged(&self) -> Option<(LeaderId, Option<Duration>)> {
        let leadership = self.leadership().filter(|_| self.is_running())?;
        let acknowledged = match self.voters().len() {
            1 => Some(<InstantOf<TypeConfig> as openraft::Instant>::now()),
            _ => self.raft.as_leader().ok()?.last_quorum_acked(),
        };
        Some((leadership, acknowledged.map(|at| at - self.started)))
    }
}
