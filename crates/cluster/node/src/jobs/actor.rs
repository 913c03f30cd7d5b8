//! Runs the timers and the leadership transfer of a job group that this node leads.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tollgate_limiter::ShardId;
use tollgate_metadata::view::View;
use tollgate_peers::environment::Clock;
use tollgate_peers::groups::JobGroup;
use tollgate_raft::LeaderId;
use tollgate_storage::Storage;

use crate::jobs::leader::{JobLeader, JobLeaders};
use crate::jobs::msg::JobMsg;

/// Interval between checks for due timers.
const TICK: Duration = Duration::from_millis(100);

pub(crate) struct JobArgs {
    /// Number of the group.
    pub(crate) number: ShardId,
    pub(crate) group: Arc<JobGroup>,
    /// The leadership that this actor serves. The actor exits when it ends.
    pub(crate) leadership: LeaderId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) view: Arc<ArcSwap<View>>,
    /// The registry through which requests find the leader.
    pub(crate) leaders: Arc<JobLeaders>,
}

pub(crate) struct JobActorState {
    number: ShardId,
    leader: Arc<JobLeader>,
    leaders: Arc<JobLeaders>,
}

pub(crate) struct JobActor;

impl JobActor {
    pub(crate) async fn spawn(args: JobArgs, supervisor: ActorCell) -> Result<ActorRef<JobMsg>, ractor::SpawnErr> {
        let (actor, _) = Self::spawn_linked(None, Self, args, supervisor).await?;
        Ok(actor)
    }
}

impl Actor for JobActor {
    type Msg = JobMsg;
    type State = JobActorState;
    type Arguments = JobArgs;

    async fn pre_start(&self, myself: ActorRef<JobMsg>, args: JobArgs) -> Result<JobActorState, ActorProcessingErr> {
        let JobArgs { number, group, leadership, clock, storage, view, leaders } = args;
        let leader = Arc::new(JobLeader::new(group, leadership, clock, storage, view));
        leaders.register(number, Arc::clone(&leader));
        myself.send_interval(TICK, || JobMsg::Tick);
        Ok(JobActorState { number, leader, leaders })
    }

    async fn post_stop(&self, _myself: ActorRef<JobMsg>, state: &mut JobActorState) -> Result<(), ActorProcessingErr> {
        state.leaders.unregister(state.number, &state.leader);
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<JobMsg>,
        message: JobMsg,
        state: &mut JobActorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            JobMsg::Tick => state.leader.spawn_tick(),
            // No state is lost, because the Raft group stores all of it.
            JobMsg::HandOver(done) => {
                state.leaders.unregister(state.number, &state.leader);
                done.send(()).ok();
                myself.stop(Some("handed over".to_owned()));
            }
        }
        Ok(())
    }
}
