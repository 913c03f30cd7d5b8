//! Sends leader heartbeats and tracks quorum acknowledgements.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::alias::InstantOf;
use tokio::time::Instant;

use super::Replica;
use crate::planted::Planted;
use crate::type_config::{LeaderId, TypeConfig};

impl Replica {
    /// Returns when a quorum last confirmed this node as leader. Returns `None` if it is not the leader, is
    /// unconfirmed, or has not applied its predecessors' entries.
    pub fn confirmed_at(&self) -> Option<Instant> {
        let leadership = self.leadership()?;
        self.quorum_acked().filter(|_| self.is_caught_up(leadership) || Planted::ConfirmedBeforeCatchUp.is_made())
    }

    /// Stops or resumes heartbeats and elections. A dormant group costs no CPU, but the caller must wake its followers
    /// when the leader fails.
    pub fn set_dormant(&self, is_dormant: bool) {
        self.is_dormant.store(is_dormant, Ordering::Relaxed);
        let may_campaign = !is_dormant && self.may_campaign.load(Ordering::Relaxed);
        if self.raft.runtime_config().is_elect_enabled() != may_campaign {
            self.raft.runtime_config().elect(may_campaign);
        }
    }

    /// See [`Replica::set_dormant`].
    pub fn is_dormant(&self) -> bool {
        self.is_dormant.load(Ordering::Relaxed)
    }

    /// Saves the commit position, and sends heartbeats if this node is the leader.
    ///
    /// A leader that has lost its quorum suspends heartbeats, except for periodic probes. Otherwise, its followers
    /// would never start an election and the group could not commit (Ongaro's dissertation, 6.2).
    pub fn beat(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Raft is blocked on a full disk, so a heartbeat would only queue behind the pending writes.
            if self.is_write_blocked() {
                return;
            }
            self.log.save_commit_position();
            if self.is_dormant() {
                return self.check_quorum.reset();
            }

            let leadership = self.leadership();
            let acked = leadership.and_then(|_| self.quorum_acked());
            let is_suspended = self.check_quorum.update(leadership, acked, Instant::now());

            // A group that has stopped is reported by `watch_failure`.
            if leadership.is_some()
                && !is_suspended
                && let Err(error) = self.raft.trigger().heartbeat().await
            {
                tracing::debug!(group = %self.id, %error, "failed to trigger heartbeat");
            }
        })
    }

    /// Returns when a quorum last acknowledged this node's heartbeats, or `None` if it is not an acknowledged leader.
    fn quorum_acked(&self) -> Option<Instant> {
        if self.voters().len() == 1 {
            return Some(Instant::now());
        }
        let acked = self.raft.as_leader().ok()?.last_quorum_acked()?;

        // Openraft wraps tokio's `Instant` and exposes only the elapsed time.
        Instant::now().checked_sub(openraft::Instant::elapsed(&acked))
    }

    /// Returns this node's leadership and the time of its last quorum acknowledgement, relative to the replica's start.
    /// Returns `None` if the node is not the leader or the group has stopped. A sole voter is always acknowledged.
    pub fn acknowledged(&self) -> Option<(LeaderId, Option<Duration>)> {
        let leadership = self.leadership().filter(|_| self.is_running())?;
        let acknowledged = match self.voters().len() {
            1 => Some(<InstantOf<TypeConfig> as openraft::Instant>::now()),
            _ => self.raft.as_leader().ok()?.last_quorum_acked(),
        };
        Some((leadership, acknowledged.map(|at| at - self.started)))
    }
}
