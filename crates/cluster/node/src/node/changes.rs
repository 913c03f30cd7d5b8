//! Changes of the cluster's own state, made by whichever node leads group 0.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ractor::ActorRef;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::audit::Signed;
use tollgate_metadata::change::{ChangeError, ChangeFailure, checked};
use tollgate_metadata::state::{Applied, Change};
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::peers::client::{PeerError, Peers};
use tollgate_peers::peers::wire::Request;
use tollgate_raft::NodeId;

use crate::meta::msg::MetaMsg;
use crate::meta::propose::CHANGE_DEADLINE;
use crate::node::author::author;

/// Longest search of a change for the leader of group 0, and the pause before it looks again.
pub(crate) const LEADER_DEADLINE: Duration = Duration::from_secs(5);
const LEADER_PAUSE: Duration = Duration::from_millis(10);

/// Deadline for the answer to a change before it is asked for again: the request, or the answer, may be lost.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// Deadline of a change that is made to be known here, and the pause between two looks.
const KNOWN_DEADLINE: Duration = Duration::from_millis(500);
const KNOWN_PAUSE: Duration = Duration::from_millis(2);

/// Has the leader of group 0, wherever it is, make changes.
pub(crate) struct ChangeClient {
    pub(crate) meta: Arc<MetaGroup>,
    /// The meta actor of this node.
    pub(crate) actor: ActorRef<MetaMsg>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) environment: Environment,
}

impl ChangeClient {
    /// Makes a change; returns when it holds on every node. When another node leads before it is answered, or the answer is lost, it is
    /// asked for again by the same number: it is made once.
    pub(crate) fn change(&self, change: Change) -> BoxFuture<'_, Result<Applied, ChangeError>> {
        Box::pin(async move {
            let at_ms = self.environment.clock.wall_ms();
            let change = match author() {
                Some(author) => Change::Signed(Box::new(Signed { author, at_ms, change })),
                None => change,
            };
            let id = self.environment.entropy.bits();
            let given_up = Instant::now() + CHANGE_DEADLINE + LEADER_DEADLINE;
            let mut late = Instant::now() + LEADER_DEADLINE;
            loop {
                let term = self.meta.term();
                let made = match self.meta.leader() {
                    Some(leader) if leader == self.peers.me() => self.change_here(id, change.clone()).await,
                    // The metadata leader may change during the request. The change has an ID, so a retry cannot apply it twice.
                    Some(there) => tokio::select! {
                        made = self.change_there(there, id, change.clone()) => match made {
                            Ok(made) => made,
                            Err(_) if Instant::now() >= given_up => return Err(ChangeError::Unavailable(ChangeFailure::NoAnswer)),
                            Err(error) => {
                                tracing::debug!(leader = there, %error, "a change is asked for again");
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
                    Ok(applied) => {
                        // The caller reads its own write: this node answers once it has applied the change too.
                        self.await_local_apply(id).await;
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

    async fn change_here(&self, id: u128, change: Change) -> Result<Applied, ChangeFailure> {
        let (reply, made) = oneshot::channel();
        self.actor.cast(MetaMsg::Change(id, Box::new(change), reply)).map_err(|_| ChangeFailure::NotRunning)?;
        made.await.map_err(|_| ChangeFailure::NotRunning)?
    }

    async fn change_there(
        &self,
        leader: NodeId,
        id: u128,
        change: Change,
    ) -> Result<Result<Applied, ChangeFailure>, PeerError> {
        self.peers.call(leader, &Request::Change(id, change), ASK_AGAIN).await
    }

    /// Waits until group 0 is led again in a later term, perhaps by the same node, which has forgotten by then what it was asked for.
    async fn other_leadership(&self, term: u64) {
        while self.meta.leader().is_none() || self.meta.term() == term {
            sleep(LEADER_PAUSE).await;
        }
    }

    /// Waits a moment until a change that is made is known here, too.
    async fn await_local_apply(&self, id: u128) {
        let known = async {
            while !self.meta.state().read(|state| state.has_made(id)) {
                sleep(KNOWN_PAUSE).await;
            }
        };

        // Without it the next answer of this node is of before, which is no error.
        drop(timeout(KNOWN_DEADLINE, known).await);
    }
}
