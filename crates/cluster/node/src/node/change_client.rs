//! Submits cluster state changes to the metadata leader, with retries.
//!
//! # Invariants
//!
//! - All attempts of a change carry one ID, so the metadata group applies it once.
//! - An error does not prove that the change had no effect: its response may have been lost.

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
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::{PeerError, Peers};
use tollgate_peers::messaging::wire::Request;
use tollgate_raft::NodeId;

use crate::metadata::msg::{MetaMsg, Proposal};
use crate::metadata::propose::CHANGE_DEADLINE;
use crate::node::author::author;
use crate::node::hosting::GroupHost;

/// Maximum wait for a metadata leader, and the polling interval.
pub(crate) const LEADER_DEADLINE: Duration = Duration::from_secs(5);
const LEADER_POLL: Duration = Duration::from_millis(10);

/// Timeout after which a change is retried, because the request or response may be lost.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum wait for a committed change to be applied locally, and the polling interval.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_millis(500);
const LOCAL_APPLY_POLL: Duration = Duration::from_millis(2);

/// Submits changes to the local or remote metadata leader.
pub(crate) struct ChangeClient {
    pub(crate) meta: Arc<MetaGroup>,
    /// The meta actor of this node.
    pub(crate) actor: ActorRef<MetaMsg>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) environment: Environment,
}

impl ChangeClient {
    pub(crate) fn new(meta: Arc<MetaGroup>, actor: ActorRef<MetaMsg>, hosting: &GroupHost) -> Self {
        let GroupHost { peers, environment, .. } = hosting.clone();
        Self { meta, actor, peers, environment }
    }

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
            let deadline = Instant::now() + CHANGE_DEADLINE + LEADER_DEADLINE;
            let mut leader_deadline = Instant::now() + LEADER_DEADLINE;
            loop {
                let term = self.meta.term();
                let result = match self.meta.leader() {
                    Some(leader) if leader == self.peers.me() => self.change_locally(proposal.clone()).await,
                    // The metadata leader may change during the request. The change has an ID, so a retry cannot apply it twice.
                    Some(remote) => tokio::select! {
                        result = self.change_remotely(remote, proposal.clone()) => match result {
                            Ok(result) => result,
                            Err(_) if Instant::now() >= deadline => return Err(ChangeError::Unavailable(ChangeFailure::NoAnswer)),
                            Err(error) => {
                                tracing::debug!(leader = remote, %error, "retrying metadata change");
                                sleep(LEADER_POLL).await;
                                continue;
                            }
                        },
                        () = self.await_new_leadership(term) => {
                            leader_deadline = Instant::now() + LEADER_DEADLINE;
                            continue;
                        }
                    },
                    None => Err(ChangeFailure::NotLeader),
                };

                match result {
                    Ok(Applied::Superseded) if proposal.condition.is_some() => return Err(ChangeError::Superseded),
                    Ok(applied) => {
                        // Wait until the change is applied locally, so that the caller can read its own write.
                        self.await_local_apply(proposal.id).await;
                        return checked(applied);
                    }
                    Err(ChangeFailure::NotLeader) if Instant::now() >= leader_deadline => {
                        return Err(ChangeError::Unavailable(ChangeFailure::NoLeader));
                    }
                    Err(ChangeFailure::NotLeader) => sleep(LEADER_POLL).await,
                    Err(failure) => return Err(ChangeError::Unavailable(failure)),
                }
            }
        })
    }

    async fn change_locally(&self, proposal: Proposal) -> Result<Applied, ChangeFailure> {
        let (reply, result) = oneshot::channel();
        self.actor.cast(MetaMsg::Change(Box::new(proposal), reply)).map_err(|_| ChangeFailure::NotRunning)?;
        result.await.map_err(|_| ChangeFailure::NotRunning)?
    }

    async fn change_remotely(
        &self,
        leader: NodeId,
        Proposal { id, change, condition }: Proposal,
    ) -> Result<Result<Applied, ChangeFailure>, PeerError> {
        match self.peers.call(leader, &Request::Change(id, Box::new(change), condition), ATTEMPT_TIMEOUT).await {
            Err(PeerError::UpgradePending) => Ok(Err(ChangeFailure::UpgradePending)),
            response => response,
        }
    }

    /// Waits until the metadata group has a leader in a later term. Even a re-elected leader has dropped the request.
    async fn await_new_leadership(&self, term: u64) {
        while self.meta.leader().is_none() || self.meta.term() == term {
            sleep(LEADER_POLL).await;
        }
    }

    /// Waits briefly until a committed change is applied locally.
    async fn await_local_apply(&self, id: u128) {
        let applied = async {
            while !self.meta.state().read(|state| state.has_applied_change(id)) {
                sleep(LOCAL_APPLY_POLL).await;
            }
        };

        // A timeout is not an error: the next local read is merely stale.
        drop(timeout(self.peers.timeouts().extend(LOCAL_APPLY_TIMEOUT, 2), applied).await);
    }
}
