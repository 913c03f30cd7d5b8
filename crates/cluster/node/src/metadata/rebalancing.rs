//! Moves groups to their assigned nodes. The metadata leader runs one step at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use ractor::ActorRef;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::moves::{self, GroupMembers, MetaMembers, Step};
use tollgate_metadata::state::{Command, Duty};
use tollgate_metadata::view::View;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::{PeerError, Peers};
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::messaging::wire::{MoveFailure, Request};
use tollgate_raft::{MembershipError, NodeId};

use crate::alerts::attempts::Attempts;
use crate::metadata::propose::propose;
use crate::node::supervisor_msg::SupervisorMsg;

/// Timeout of a step. It allows for sending a large group's state to a new replica.
const STEP_DEADLINE: Duration = Duration::from_secs(60);

/// Timeout for the group leader's response, which may be lost. The step is then planned again. A retry during a move
/// returns when that move completes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between liveness checks of the node that runs a step.
const LIVENESS_POLL: Duration = Duration::from_millis(100);

/// Returns the steps that the metadata leader can run now.
pub(crate) fn due_steps(view: &View, group: &MetaGroup, routes: &Routes, peers: &Peers) -> Vec<Step> {
    let meta = MetaMembers {
        leader: group.leader().unwrap_or_default(),
        voters: group.voters(),
        all: group.members(),
        successors: group.successors(),
    };
    // An earlier leader failed between the two entries that add voters.
    if group.is_joint() && meta.voters == view.meta_voters() {
        return vec![Step::MoveMeta { learners: &meta.all - &meta.voters, voters: meta.voters }];
    }

    let members_of = |group: GroupNumber| {
        let (led, leader) = routes.led(group)?;
        Some(GroupMembers { leader, members: led.members.iter().copied().collect(), is_settled: led.settled })
    };
    let groups: Vec<_> = (0..view.placement.groups()).map(members_of).collect();

    // A node that is stopping or cannot write is no replacement for a replica, and no spare vote. A leaving one that
    // still leads may have a group's only replica, so it must take part in the move.
    let leads = |node: NodeId| groups.iter().flatten().any(|group| group.leader == node);

    // A node announces nothing before it has joined the metadata group, so its number's last holder has announced that.
    let is_draining = |node: &NodeId| meta.all.contains(node) && routes.is_draining(*node);
    let counts = |node: &NodeId| !is_draining(node) || view.duty(*node) == Some(Duty::Leaving) && leads(*node);
    let alive = peers.alive(view.nodes.keys().copied().filter(counts));
    let may_lead = |node: &NodeId| view.duty(*node) == Some(Duty::Serving);
    moves::due_steps(view, &meta, &groups, &alive, &alive.iter().copied().filter(may_lead).collect())
}

/// An error from a rebalancing step.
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
    #[error("node {0}, which leads the group, is down")]
    LeaderDown(NodeId),
    /// The move continues, but must not hold up the other steps.
    #[error("group {0} is still moving")]
    Unfinished(GroupNumber),
}

/// Runs a rebalancing step. Returns `false` if it fails.
pub(crate) async fn run_step(
    step: Step,
    group: &MetaGroup,
    peers: &Peers,
    supervisor: &ActorRef<SupervisorMsg>,
    attempts: &Attempts,
) -> bool {
    let result = tokio::time::timeout(STEP_DEADLINE, async {
        match step {
            Step::MoveMeta { voters, learners } => group.change_members(&voters, &learners).await?,
            Step::LeaveMeta { to } => {
                let _paused = attempts.pause().await;
                group.transfer(to).await;
            }
            Step::MoveGroup { group, leader, replicas } => {
                move_group(group, leader, replicas, peers, supervisor).await?;
            }
            Step::Forget(node) => drop(propose(group, Command::Forget(node)).await?),
        }

        Ok::<(), StepFailure>(())
    });

    // A failed step is planned again later.
    match result.await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => tracing::warn!(%error, "rebalancing step failed"),
        Err(_) => tracing::warn!("rebalancing step timed out after {STEP_DEADLINE:?}"),
    }
    false
}

async fn move_group(
    group: GroupNumber,
    leader: NodeId,
    replicas: BTreeSet<NodeId>,
    peers: &Peers,
    supervisor: &ActorRef<SupervisorMsg>,
) -> Result<(), StepFailure> {
    // A locally led group needs no peer request.
    if leader == peers.me() {
        let (reply, moved) = tokio::sync::oneshot::channel();
        drop(supervisor.cast(SupervisorMsg::Move(group, replicas, reply)));
        let moved = tokio::time::timeout(RESPONSE_TIMEOUT, moved).await.map_err(|_| StepFailure::Unfinished(group))?;
        return Ok(moved.unwrap_or(Err(MoveFailure::NotRunning))?);
    }

    let request = Request::Move(group, replicas);
    tokio::select! {
        moved = peers.call::<Result<(), MoveFailure>>(leader, &request, RESPONSE_TIMEOUT) => Ok(moved??),
        () = wait_until_down(peers, leader) => Err(StepFailure::LeaderDown(leader)),
    }
}

/// Waits until a node is considered down.
pub(crate) async fn wait_until_down(peers: &Peers, node: NodeId) {
    while peers.is_alive(node) {
        tokio::time::sleep(LIVENESS_POLL).await;
    }
}
