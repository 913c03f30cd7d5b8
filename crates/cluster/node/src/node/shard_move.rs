//! Moves a shard from a group that this node leads to another group: hand over, seal, copy, open, drop.
//!
//! # Invariants
//!
//! - The shard is sealed in its source before it is copied, and is open in its target before the source drops it.
//!   `tollgate_raft::Residence` explains why it is never open twice.
//! - The source group's log records the seal, so its next leader finishes an interrupted move.
//! - Every step can be repeated, and the task can be aborted at any point.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ractor::ActorRef;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tollgate_bucket_actor::recover_clock;
use tollgate_limiter::{ShardId, Stamp};
use tollgate_metadata::GroupNumber;
use tollgate_peers::environment::Event;
use tollgate_peers::groups::{ShardProposer, ShardState};
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::messaging::wire::{Request, ShardImport};
use tollgate_raft::{Item, Operation, Outcome, Planted, ProposeError, Residence, Stage};

use crate::node::hosting::GroupHost;
use crate::node::supervisor_msg::SupervisorMsg;

/// Timeout of one piece on a local network. The piece is then sent again.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after a step that made no progress.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A running move. Dropping it stops the task.
pub(crate) struct ShardMove {
    /// The shard's moves before this one.
    pub(crate) moves: u32,
    task: AbortHandle,
    has_ended: Arc<AtomicBool>,
}

impl ShardMove {
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }
}

impl Drop for ShardMove {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The start of a move that is not sealed yet.
pub(crate) struct Departure {
    pub(crate) to: GroupNumber,
    /// Resolves when the shard's actor has committed the exact usage, or has failed.
    pub(crate) handed_over: oneshot::Receiver<()>,
}

/// Dependencies of a move.
pub(crate) struct Mover {
    pub(crate) shard: ShardId,
    /// The shard's moves before this one.
    pub(crate) moves: u32,
    /// The leadership of the source group.
    pub(crate) proposer: Arc<ShardProposer>,
    pub(crate) hosting: GroupHost,
    pub(crate) routes: Arc<Routes>,
    pub(crate) supervisor: ActorRef<SupervisorMsg>,
}

impl Mover {
    /// Starts a move, or without a `departure` finishes that of a sealed shard.
    pub(crate) fn start(self, departure: Option<Departure>) -> ShardMove {
        let (moves, has_ended) = (self.moves, Arc::new(AtomicBool::new(false)));
        let ended = Arc::clone(&has_ended);
        let task = tokio::spawn(async move {
            if let Err(error) = self.run(departure).await {
                tracing::debug!(shard = self.shard, %error, "shard move interrupted");
                sleep(RETRY_DELAY).await;
            }
            ended.store(true, Ordering::Relaxed);
            drop(self.supervisor.cast(SupervisorMsg::ShardsChanged));
        });
        ShardMove { moves, task: task.abort_handle(), has_ended }
    }

    async fn run(&self, departure: Option<Departure>) -> Result<(), ProposeError> {
        let Self { shard, moves, ref proposer, ref hosting, .. } = *self;
        if let Some(Departure { to, handed_over }) = departure {
            drop(handed_over.await);
            proposer.propose(Item { shard, moves, operation: Operation::Seal { to } }).await?;
        }
        proposer.group().caught_up(proposer.leadership()).await;

        // After a failed handover, the seal has no effect and the shard stays.
        let group = proposer.group();
        let (Some(hosted), Some(export)) = (group.state().shard(shard), group.state().export(shard, moves)) else {
            return Ok(());
        };
        let Stage::Sealed { to } = hosted.residence.stage else { return Ok(()) };
        hosting.environment.events.on(Event::ShardSealed { shard });

        let clocks = &*hosting.environment.clock;
        let mut clock = recover_clock(shard, &hosted.state, group, &hosting.peers, clocks).await;
        let mut sent = 0;
        loop {
            let reading = clocks.read();
            let stamp = clock.as_mut().map(|clock| Stamp { at: clock.now(reading.mono_ns), reading });
            let piece = export.piece(sent, stamp.filter(|_| !Planted::ShardClockStandsInMove.is_made()));
            let before = sent;
            match self.import(ShardImport { group: to, shard, moves: moves + 1, piece }).await {
                Some(residence) if residence.has_opened(moves + 1) => break,
                Some(Residence { stage: Stage::Arriving { received }, .. }) => sent = received,
                Some(_) | None => {}
            }
            if sent <= before {
                sleep(RETRY_DELAY).await;
            }
        }

        tracing::info!(shard, group = to, "moved shard to another group");
        hosting.environment.events.on(Event::ShardMoved { shard });
        proposer.propose(Item { shard, moves, operation: Operation::Drop }).await.map(drop)
    }

    /// Sends a piece to the target's leader. Returns `None` if its outcome is unknown.
    async fn import(&self, import: ShardImport) -> Option<Residence> {
        let peers = &self.hosting.peers;
        let (leader, deadline) = (self.routes.group_leader(import.group)?, peers.timeouts().extend(IMPORT_TIMEOUT, 4));
        if leader != peers.me() {
            return peers.call(leader, &Request::Import(Box::new(import)), deadline).await.ok()?;
        }
        let (reply, imported) = oneshot::channel();
        drop(self.supervisor.cast(SupervisorMsg::Import(Box::new(import), reply)));
        timeout(deadline, imported).await.ok()?.ok()?
    }
}

/// Commits a piece in its target group, and replies with the shard's residence there.
pub(crate) fn commit_import(
    proposer: &Arc<ShardProposer>,
    import: ShardImport,
    reply: oneshot::Sender<Option<Residence>>,
) {
    let ShardImport { shard, moves, piece, .. } = import;
    let residence = |outcome: Outcome<ShardState>| match outcome {
        Outcome::Resides(residence) => Some(residence),
        Outcome::Applied(_) => None,
    };
    let item = Item { shard, moves, operation: Operation::Import(piece) };
    proposer.submit(item, move |outcome| reply.send(outcome.ok().and_then(residence)).unwrap_or_default());
}
