//! Sends batches of forwarded requests and responses to one peer, and times out overdue requests.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::outbox::Outbox;
use tollgate_peers::peers::wire::Notice;
use tollgate_peers::wake::Wake;
use tollgate_raft::NodeId;

use crate::peers::msg::PeerMsg;

/// Interval between timeout checks. It is a small fraction of a decision's deadline.
const TICK: Duration = Duration::from_millis(10);

/// Maximum requests, and maximum responses, per batch: a megabyte or two, far below the maximum frame size.
const MAX_IN_A_BATCH: usize = 8_192;

pub(crate) struct PeerArgs {
    pub(crate) peer: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) outbox: Arc<Outbox>,
}

pub(crate) struct PeerState {
    peer: NodeId,
    peers: Arc<Peers>,
    outbox: Arc<Outbox>,
    /// Wakes this actor when the outbox becomes non-empty.
    wake: Arc<Wake>,
    ticking: bool,
    myself: ActorRef<PeerMsg>,
}

pub(crate) struct PeerActor;

impl PeerActor {
    pub(crate) async fn spawn(
        args: PeerArgs,
        supervisor: ractor::ActorCell,
    ) -> Result<ActorRef<PeerMsg>, ractor::SpawnErr> {
        let (actor, _) = Actor::spawn_linked(None, Self, args, supervisor).await?;
        Ok(actor)
    }
}

impl Actor for PeerActor {
    type Msg = PeerMsg;
    type State = PeerState;
    type Arguments = PeerArgs;

    async fn pre_start(&self, myself: ActorRef<PeerMsg>, args: PeerArgs) -> Result<PeerState, ActorProcessingErr> {
        let PeerArgs { peer, peers, outbox } = args;
        let flush = myself.clone();
        let wake = outbox.serve(Box::new(move || drop(flush.cast(PeerMsg::Flush))));
        Ok(PeerState { peer, peers, outbox, wake, ticking: false, myself })
    }

    async fn handle(
        &self,
        _myself: ActorRef<PeerMsg>,
        message: PeerMsg,
        state: &mut PeerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PeerMsg::Flush => {
                // Yield first, so that other ready tasks can add their requests to this batch.
                tokio::task::yield_now().await;
                state.flush();
            }
            PeerMsg::Tick => state.tick(),
        }

        Ok(())
    }

    async fn post_stop(&self, _myself: ActorRef<PeerMsg>, state: &mut PeerState) -> Result<(), ActorProcessingErr> {
        state.outbox.end_service(&state.wake);
        Ok(())
    }
}

impl PeerState {
    /// Sends everything in the outbox.
    fn flush(&mut self) {
        while let Some(batch) = self.outbox.take(MAX_IN_A_BATCH) {
            self.peers.tell(self.peer, &Notice::Batch(batch));
        }
        if !self.ticking && self.outbox.is_waiting() {
            self.ticking = true;
            self.myself.send_after(TICK, || PeerMsg::Tick);
        }
    }

    /// Times out overdue requests.
    fn tick(&mut self) {
        debug_assert!(self.ticking, "tick received without a timer");
        self.ticking = false;
        self.outbox.give_up(Instant::now());
        self.flush();
    }
}
