//! The actor that owns a leadership: its lifecycle, timers and proposals, and every request that has to wait.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef};
use tollgate_peers::wake::Wake;

use crate::leadership::{BucketArgs, Leadership};
use crate::msg::BucketMsg;
use crate::slot::ShardSlot;

/// Interval of the leader's periodic maintenance.
const TICK: Duration = Duration::from_secs(1);

/// Keeps a leadership in its slot for as long as the actor lives.
pub struct BucketState {
    slot: Arc<ShardSlot>,
    actor: ActorId,
}

impl Drop for BucketState {
    fn drop(&mut self) {
        drop(self.slot.vacate(self.actor));
    }
}

pub struct BucketActor;

impl BucketActor {
    /// Starts the actor. The future is boxed so that the actor's loop is compiled here and not in the caller's crate.
    pub fn spawn(
        args: BucketArgs,
        slot: Arc<ShardSlot>,
        supervisor: ractor::ActorCell,
    ) -> BoxFuture<'static, Result<ActorRef<BucketMsg>, ractor::SpawnErr>> {
        Box::pin(async { Ok(Self::spawn_linked(None, Self, (args, slot), supervisor).await?.0) })
    }

    /// Returns a callback that drains the inbox on the calling thread, or wakes the actor if the shard is busy.
    pub fn wake(actor: &ActorRef<BucketMsg>, slot: &Arc<ShardSlot>) -> Wake {
        let (actor, slot) = (actor.clone(), Arc::downgrade(slot));
        Box::new(move || {
            if !slot.upgrade().is_some_and(|slot| slot.try_drain()) {
                drop(actor.cast(BucketMsg::Drain));
            }
        })
    }
}

impl Actor for BucketActor {
    type Msg = BucketMsg;
    type State = BucketState;
    type Arguments = (BucketArgs, Arc<ShardSlot>);

    async fn pre_start(
        &self,
        myself: ActorRef<BucketMsg>,
        (args, slot): Self::Arguments,
    ) -> Result<BucketState, ActorProcessingErr> {
        let actor = myself.get_id();
        slot.occupy(Leadership::new(myself, args, Arc::downgrade(&slot)));
        Ok(BucketState { slot, actor })
    }

    async fn post_start(&self, myself: ActorRef<BucketMsg>, _: &mut BucketState) -> Result<(), ActorProcessingErr> {
        myself.send_interval(TICK, || BucketMsg::Tick);
        Ok(())
    }

    async fn handle(
        &self,
        _myself: ActorRef<BucketMsg>,
        message: BucketMsg,
        state: &mut BucketState,
    ) -> Result<(), ActorProcessingErr> {
        state.slot.lock().leadership().ok_or("a thread panicked while holding the shard lock")?.handle(message);

        Ok(())
    }

    async fn post_stop(&self, _myself: ActorRef<BucketMsg>, state: &mut BucketState) -> Result<(), ActorProcessingErr> {
        if let Some(mut leadership) = state.slot.vacate(state.actor) {
            leadership.stopped();
        }
        Ok(())
    }
}
