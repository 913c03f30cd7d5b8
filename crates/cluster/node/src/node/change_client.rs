//! Submits cluster state changes to the metadata leader, with retries.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ractor::ActorRef;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::audit::Signed;
use tollgate_metadata::change::{ChangeError, ChangeFailure, checked};
use tollgate_metadata::condition::Unchanged;
use tollgate_metadata::state::{Applied, Change};
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::peers::client::{PeerError, Peers};
use tollgate_peers::peers::wire::{Feature, Request};
use tollgate_raft::NodeId;

use crate::metadata::msg::{MetaMsg, Proposal};
use crate::metadata::propose::CHANGE_DEADLINE;
use crate::node::author::author;

/// Maximum wait for a metadata leader, and the polling interval.
pub(crate) const LEADER_DEADLINE: Duration = Duration::from_secs(5);
const LEADER_PAUSE: Duration = Duration::from_millis(10);

/// Timeout after which a change is retried, because the request or response may be lost.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// Maximum wait for a committed change to be applied locally, and the polling interval.
const KNOWN_DEADLINE: Duration = Duration::from_millis(500);
const KNOWN_PAUSE: Duration = Duration::from_millis(2);

/// Submits changes to the local or remote metadata leader.
pub(crate) struct ChangeClient {
    pub(crate) meta: Arc<MetaGroup>,
    /// The meta actor of this node.
    pub(crate) actor: ActorRef<MetaMsg>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) census: Arc<Census>,
    pub(crate) environment: Environment,
}

impl ChangeClient {
    /// Applies a change and returns once it is in effect on every node. Retries after a leader change or a lost
    /// response reuse the change ID, so it is applied once.
    pub(crate) fn change(&self, change: Change) -> BoxFuture<'_, Result<Applied, ChangeError>> {
        self.change_if(change, None)
    }

    /// Like [`ChangeClient::change`], but fails with [`ChangeError::Superseded`] unless the condition holds.
    pub(crate) fn change_if(
        &self,
        change: Change,
        condition: Option<Unchanged>,
    ) -> BoxFuture<'_, Result<Applied, ChangeError>> {
        Box::pin(async move {
            let at_ms = self.environment.clock.wall_ms();
            let change = match author() {
                Some(author) => Change::Signed(Box::new(Signed { author, at_ms, change })),
                None => change,
            };
            let proposal = Proposal { id: self.environment.entropy.bits(), change, condition: condition.map(Box::new) };
            let given_up = Instant::now() + CHANGE_DEADLINE + LEADER_DEADLINE;
            let mut late = Instant::now() + LEADER_DEADLINE;
            loop {
                let term = self.meta.term();
                let made = match self.meta.leader() {
                    Some(leader) if leader == self.peers.me() => self.change_here(proposal.clone()).await,
                    // The metadata leader may change during the request. The change has an ID, so a retry cannot apply it twice.
                    Some(there) => tokio::select! {
                        made = self.change_there(there, proposal.clone()) => match made {
                            Ok(made) => made,
                            Err(_) if Instant::now() >= given_up => return Err(ChangeError::Unavailable(ChangeFailure::NoAnswer)),
                            Err(error) => {
                                tracing::debug!(leader = there, %error, "retrying metadata change");
                                sleep(LEADER_PAUSE).await;
                                continue;
                            }
                        },
                        () = self.other_leadership(term) => {
                            late = Instant::now() + LEADER_DEADLINE;
                            continue;
                        }
                    },
                    None => Err(ChangeFailure::NotLeader),
                };

                match made {
                    Ok(Applied::Superseded) if proposal.condition.is_some() => return Err(ChangeError::Superseded),
                    Ok(applied) => {
                        // Wait until the change is applied locally, so that the caller can read its own write.
                        self.await_local_apply(proposal.id).await;
                        return checked(applied);
                    }
                    Err(ChangeFailure::NotLeader) if Instant::now() >= late => {
                        return Err(ChangeError::Unavailable(ChangeFailure::NoLeader));
                    }
                    Err(ChangeFailure::NotLeader) => sleep(LEADER_PAUSE).await,
                    Err(failure) => return Err(ChangeError::Unavailable(failure)),
                }
            }
        })
    }

    async fn change_here(&self, proposal: Proposal) -> Result<Applied, ChangeFailure> {
        let (reply, made) = oneshot::channel();
        self.actor.cast(MetaMsg::Change(Box::new(proposal), reply)).map_err(|_| ChangeFailure::NotRunning)?;
        made.await.map_err(|_| ChangeFailure::NotRunning)?
    }

    async fn change_there(
        &self,
        leader: NodeId,
        Proposal { id, change, condition }: Proposal,
    ) -> Result<Result<Applied, ChangeFailure>, PeerError> {
        // With an older leader, the caller's own check of the condition must suffice.
        let request = match condition.filter(|_| !self.census.lacks(leader, Feature::Safeguards)) {
            Some(condition) => Request::ChangeIf(id, Box::new(change), condition),
            None => Request::Change(id, change),
        };
        self.peers.call(leader, &request, ASK_AGAIN).await
    }

    /// Waits until the metadata group has a leader in a later term. Even a re-elected leader has dropped the request.
    async fn other_leadership(&self, term: u64) {
        while self.meta.leader().is_none() || self.meta.term() == term {
            sleep(LEADER_PAUSE).await;
        }
    }

    /// Waits briefly until a committed change is applied locally.
    async fn await_local_apply(&self, id: u128) {
        let known = async {
            while !self.meta.state().read(|state| state.has_made(id)) {
                sleep(KNOWN_PAUSE).await;
            }
        };

        // A timeout is not an error: the next local read is merely stale.
        drop(timeout(self.peers.timeouts().extend(KNOWN_DEADLINE, 2), known).await);
    }
}
