//! Moves shards to the nodes that should keep them: one step at a time, told by the leader of group 0.

use std::collections::BTreeSet;
use std::time::Duration;

use ractor::ActorRef;
use tollgate_limiter::ShardId;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::moves::{self, KeptShard, MetaMembers, Step};
use tollgate_metadata::state::Command;
use tollgate_metadata::view::View;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::peers::client::{PeerError, Peers};
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::peers::wire::{MoveFailure, Request};
use tollgate_raft::{MembershipError, NodeId};

use crate::alerts::attempts::Attempts;
use crate::meta::propose::propose;
use crate::node::msg::SupervisorMsg;

/// Deadline of a step: a new replica of a large shard has to be sent its state.
const STEP_DEADLINE: Duration = Duration::from_secs(60);

/// Deadline of the leader of a shard to answer before it is looked anew what is to be done: its answer may be lost. Asked again
/// while it is at it, it answers when it is done.
const ANSWER: Duration = Duration::from_secs(5);

/// Interval at which it is looked whether the node that takes a step is alive.
const LOOK: Duration = Duration::from_millis(100);

/// The steps that can be taken now, as this node sees it while it leads group 0.
pub(crate) fn due_steps(view: &View, group: &MetaGroup, routes: &Routes, peers: &Peers) -> Vec<Step> {
    let meta = MetaMembers {
        leader: group.leader().unwrap_or_default(),
        voters: group.voters(),
        all: group.members(),
        successors: group.successors(),
    };
    let kept = |shard: ShardId| {
        let (led, leader) = routes.led(shard)?;
        Some(KeptShard { leader, members: led.members.iter().copied().collect(), is_settled: led.settled })
    };
    let shards: Vec<_> = (0..view.placement.shards()).map(kept).collect();
    moves::due_steps(view, &meta, &shards, &peers.alive(view.nodes.keys().copied()))
}

/// Why a step was not taken.
#[derive(Debug, thiserror::Error)]
enum StepFailure {
    #[error(transparent)]
    Members(#[from] MembershipError),
    #[error(transparent)]
    Change(#[from] ChangeFailure),
    #[error(transparent)]
    Move(#[from] MoveFailure),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("node {0}, which was to take it, has died")]
    LeaderDown(NodeId),
}

/// Takes a step; `false` if it fails.
pub(crate) async fn take(
    step: Step,
    group: &MetaGroup,
    peers: &Peers,
    supervisor: &ActorRef<SupervisorMsg>,
    attempts: &Attempts,
) -> bool {
    let taken = tokio::time::timeout(STEP_DEADLINE, async {
        match step {
            Step::MoveMeta { voters, learners } => group.change_members(&voters, &learners).await?,
            Step::LeaveMeta { to } => {
                let _paused = attempts.pause().await;
                group.transfer(to).await;
            }
            Step::MoveShard { shard, leader, replicas } => {
                move_shard(shard, leader, replicas, peers, supervisor).await?;
            }
            Step::Forget(node) => drop(propose(group, Command::Forget(node)).await?),
        }

        Ok::<(), StepFailure>(())
    });

    // Whatever was not done is planned again.
    match taken.await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => tracing::warn!(%error, "a step of a change of the cluster was not taken"),
        Err(_) => tracing::warn!("a step of a change of the cluster takes longer than {STEP_DEADLINE:?}"),
    }
    false
}

async fn move_shard(
    shard: ShardId,
    leader: NodeId,
    replicas: BTreeSet<NodeId>,
    peers: &Peers,
    supervisor: &ActorRef<SupervisorMsg>,
) -> Result<(), StepFailure> {
    // A shard that is led here needs no message.
    if leader == peers.me() {
        let (reply, moved) = tokio::sync::oneshot::channel();
        drop(supervisor.cast(SupervisorMsg::Move(shard, replicas, reply)));
        return Ok(moved.await.unwrap_or(Err(MoveFailure::NotRunning))?);
    }

    let request = Request::Move(shard, replicas);
    tokio::select! {
        moved = peers.call::<Result<(), MoveFailure>>(leader, &request, ANSWER) => Ok(moved??),
        () = wait_until_down(peers, leader) => Err(StepFailure::LeaderDown(leader)),
    }
}

/// Waits until nothing is heard of a node.
async fn wait_until_down(peers: &Peers, node: NodeId) {
    while peers.is_alive(node) {
        tokio::time::sleep(LOOK).await;
    }
}
