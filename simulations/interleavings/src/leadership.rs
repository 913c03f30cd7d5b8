//! A replacement for the bucket actor's `Leadership`, with the members that a slot uses. It drives a real shard without
//! Raft or timers, on a stopped clock.

use std::sync::Arc;

use tokio::sync::watch;
use tollgate_limiter::{Budget, ClockReading, Command, LeaderOptions, Limits, ShardId};
use tollgate_peers::environment::{Clock, Event, Events};
use tollgate_peers::groups::ShardState;
use tollgate_peers::shard::reply::Reply;
use tollgate_shard::{Context, Effect, Input, Shard, ShardOptions};

pub(crate) use crate::inbox::Inbox;
use crate::lease::Lease;
use crate::sync::RwLock;

pub(crate) const NOW: ClockReading = ClockReading { mono_ns: 0, wall_ns: 0, boot: 0 };
const SECOND_NS: i64 = 1_000_000_000;

#[derive(Clone, Copy)]
pub enum BucketMsg {
    Drain,
    Decided,
}

pub(crate) struct Leadership {
    pub(crate) args: BucketArgs,
    pub(crate) myself: ActorId,
    pub(crate) shard: Shard<Reply>,
    /// The command that awaits its commit.
    pub(crate) proposed: Option<Command>,
}

impl Leadership {
    pub(crate) fn new(shard: ShardId, inbox: Arc<Inbox>, limits: Arc<Limits>) -> Self {
        let leader = LeaderOptions { horizon_lead_ns: SECOND_NS, commit_ns: 1_000_000, budget: Budget::new(u64::MAX) };
        let options = ShardOptions { node: 1, leader: leader.clone(), deadline_ns: SECOND_NS };
        let args = BucketArgs {
            shard,
            state: Arc::default(),
            inbox,
            limits: watch::channel(limits).1,
            settings: Settings { leader },
            lease: Lease::default(),
            environment: Environment { clock: &Inert, events: &Inert },
        };
        args.lease.renew(SECOND_NS);
        let (myself, shard) = (ActorId(shard), Shard::new(options, &ShardState::default(), NOW));
        let mut leadership = Self { args, myself, shard, proposed: None };
        leadership.step(Input::CaughtUp(None));
        leadership
    }

    pub(crate) fn handle(&mut self, message: BucketMsg) {
        self.step(match message {
            BucketMsg::Drain => Input::Requests(self.args.inbox.drain()),
            BucketMsg::Decided => Input::Decided,
        });
    }

    pub(crate) fn step(&mut self, input: Input<Reply>) {
        let limits = &Arc::clone(&self.args.limits.borrow());
        let state = &self.args.state.read();
        let context = Context { state, clocks: NOW, limits, has_lease: true, wall_lead_ns: None };
        for effect in self.shard.step(&context, input) {
            match effect {
                Effect::Reply(reply, response) => reply.send(response),
                Effect::Propose(command) => self.proposed = Some(command),
                Effect::Stop(reason) => panic!("the shard has stopped: {reason}"),
                _ => {}
            }
        }
    }
}

pub(crate) struct BucketArgs {
    pub(crate) shard: ShardId,
    pub(crate) state: Arc<RwLock<ShardState>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) limits: watch::Receiver<Arc<Limits>>,
    pub(crate) settings: Settings,
    pub(crate) lease: Lease,
    pub(crate) environment: Environment,
}

pub(crate) struct Settings {
    pub(crate) leader: LeaderOptions,
}

pub(crate) struct Environment {
    pub(crate) clock: &'static dyn Clock,
    pub(crate) events: &'static dyn Events,
}

struct Inert;

impl Clock for Inert {
    fn read(&self) -> ClockReading {
        NOW
    }
}

impl Events for Inert {
    fn on(&self, _: Event) {}
}

/// Also serves as the actor's reference.
#[derive(Clone, Copy, PartialEq)]
pub struct ActorId(pub(crate) ShardId);

impl ActorId {
    pub(crate) fn get_id(self) -> Self {
        self
    }

    /// A slot only sends a message after a panic, which fails the test anyway.
    pub(crate) fn cast(self, _: BucketMsg) -> Result<(), String> {
        Ok(())
    }
}
