//! Compacts one replica's log, and notifies the supervisor when the replica gains or loses leadership.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tollgate_metadata::GroupNumber;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::OpenGroup;
use tollgate_raft::LeadershipWatch;

use crate::node::supervisor_msg::SupervisorMsg;

/// Interval between checks for log compaction.
const TICK: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum ReplicaMsg {
    /// From a timer of this actor, once a second.
    Tick,
}

pub(crate) struct ReplicaArgs {
    pub(crate) number: GroupNumber,
    pub(crate) group: OpenGroup,
    pub(crate) supervisor: ActorRef<SupervisorMsg>,
    pub(crate) environment: Environment,
}

pub(crate) struct ReplicaState {
    group: OpenGroup,
    environment: Environment,
    /// Reports leadership changes until dropped.
    _watch: LeadershipWatch,
}

pub(crate) struct ReplicaActor;

impl ReplicaActor {
    pub(crate) async fn spawn(args: ReplicaArgs) -> Result<ActorRef<ReplicaMsg>, ractor::SpawnErr> {
        let supervisor = args.supervisor.get_cell();
        let (actor, _) = Self::spawn_linked(None, Self, args, supervisor).await?;
        Ok(actor)
    }
}

impl Actor for ReplicaActor {
    type Msg = ReplicaMsg;
    type State = ReplicaState;
    type Arguments = ReplicaArgs;

    async fn pre_start(
        &self,
        _myself: ActorRef<ReplicaMsg>,
        args: ReplicaArgs,
    ) -> Result<ReplicaState, ActorProcessingErr> {
        let ReplicaArgs { number, group, supervisor, environment } = args;
        let follow = supervisor.clone();
        let watch = group.watch_leadership(
            move |leadership| drop(supervisor.cast(SupervisorMsg::Lead(number, leadership))),
            move || drop(follow.cast(SupervisorMsg::Follow(number))),
        );
        Ok(ReplicaState { group, environment, _watch: watch })
    }

    async fn post_start(
        &self,
        myself: ActorRef<ReplicaMsg>,
        _state: &mut ReplicaState,
    ) -> Result<(), ActorProcessingErr> {
        myself.send_interval(TICK, || ReplicaMsg::Tick);
        Ok(())
    }

    async fn handle(
        &self,
        _myself: ActorRef<ReplicaMsg>,
        message: ReplicaMsg,
        state: &mut ReplicaState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ReplicaMsg::Tick => state.compact(),
        }
        Ok(())
    }
}

impl ReplicaState {
    /// Compacts the log if it has grown, or if the storage requests it.
    fn compact(&self) {
        let group = self.group.clone();
        let is_requested = self.environment.storage.groups_to_purge().contains(&group.id());
        tokio::spawn(async move { group.compact(is_requested).await });
    }
}
