//! Drives the [`Shard`] state machine for one leadership: supplies its inputs and executes its effects.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::ActorRef;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tollgate_limiter::{Applied, BucketId, Command, LeaderOptions, Limits, ShardId};
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::{Environment, Event};
use tollgate_peers::groups::{ShardGroup, seen};
use tollgate_peers::lease::Lease;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::wire::Notice;
pub(crate) use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::shard::reply::Reply;
use tollgate_peers::span::{duration, nanos};
use tollgate_peers::timeouts::DEADLINE_ROUND_TRIPS;
use tollgate_raft::{LeaderId, NodeId, ProposeError, term_of};
use tollgate_shard::{
    Answer, Context, Effect, Input, Milestone, Shard, ShardCall, ShardOptions, ShardResponse, ShardTiming,
};
use tracing::Span;

use crate::clock_recovery;
use crate::msg::BucketMsg;

/// Log filters select this actor as a part of the node.
const LOG_TARGET: &str = "tollgate_node::shard::actor";

/// The pause before each part of a sweep: a minimum, and a span in which shards differ so that their parts rarely
/// coincide. Eight pauses fit between two ticks.
const MIN_SWEEP_PAUSE_MS: u64 = 40;
const SWEEP_PAUSE_SPAN_MS: u64 = 64;

/// Settings that all bucket actors of a node share.
#[derive(Clone)]
pub struct BucketSettings {
    pub leader: LeaderOptions,
    /// Number of nodes that share a limit while the group cannot commit.
    pub nodes: Arc<AtomicU64>,
}

pub struct BucketArgs {
    pub shard: ShardId,
    pub group: Arc<ShardGroup>,
    /// The leadership that this actor serves. The actor stops when it ends.
    pub leadership: LeaderId,
    pub inbox: Arc<Inbox>,
    /// The limits that the shard must enforce.
    pub limits: watch::Receiver<Arc<Limits>>,
    pub settings: BucketSettings,
    /// The node's lease on its copy of the limits.
    pub lease: Arc<Lease>,
    pub census: Arc<Census>,
    pub peers: Arc<Peers>,
    pub view: Arc<ArcSwap<View>>,
    pub environment: Environment,
}

pub(crate) struct Leadership {
    pub(crate) args: BucketArgs,
    /// Context of the log lines of this leadership.
    span: Span,
    pub(crate) myself: ActorRef<BucketMsg>,
    pub(crate) shard: Shard<Reply>,
    /// The task that waits until all entries committed by earlier leaders are applied.
    catching_up: AbortHandle,
    /// The timer for the next [`BucketMsg::Wake`].
    wake: Option<AbortHandle>,
    /// The timer for the next [`BucketMsg::Sweep`].
    sweep: Option<AbortHandle>,
    /// True while a [`BucketMsg::Refuse`] is scheduled.
    is_refusing: bool,
    /// Callers that wait until the shard enforces the latest limits.
    awaiting_reshape: Vec<oneshot::Sender<()>>,
    /// Set once a handover is requested.
    handover: Option<Handover>,
}

/// A requested leadership transfer.
struct Handover {
    /// The next leader.
    to: Option<NodeId>,
    /// Callers that wait for the handover to complete.
    done: Vec<oneshot::Sender<()>>,
}

impl Handover {
    fn done(self) {
        self.done.into_iter().for_each(|done| done.send(()).unwrap_or_default());
    }
}

impl Leadership {
    /// Creates the leadership, and starts waiting for the entries of earlier leaders to be applied.
    pub(crate) fn new(myself: ActorRef<BucketMsg>, args: BucketArgs) -> Self {
        let options = ShardOptions {
            node: args.peers.me(),
            leader: args.settings.leader.clone(),
            deadline_ns: nanos(args.peers.timeouts().deadline()),
        };

        let clocks = args.environment.clock.read();
        let shard = args.group.state().read(|state| Shard::new(options, state, clocks));

        // It must not lead before it has applied everything that earlier leaders committed.
        let (group, leadership, actor) = (Arc::clone(&args.group), args.leadership, myself.clone());
        let catching_up = tokio::spawn(async move {
            group.caught_up(leadership).await;
            drop(actor.cast(BucketMsg::CaughtUp));
        });

        let catching_up = catching_up.abort_handle();
        let span = tracing::info_span!(target: LOG_TARGET, "shard", node = args.peers.me(), shard = args.shard, term = term_of(args.leadership));
        Self {
            args,
            span,
            myself,
            shard,
            catching_up,
            wake: None,
            sweep: None,
            is_refusing: false,
            awaiting_reshape: Vec::new(),
            handover: None,
        }
    }

    pub(crate) fn handle(&mut self, message: BucketMsg) {
        let span = self.span.clone();
        let _entered = span.enter();
        self.follow_timeouts(matches!(message, BucketMsg::Wake));
        match message {
            BucketMsg::Drain => self.drain(),
            BucketMsg::Completed(result) => self.completed(result),
            BucketMsg::Decided => self.step(Input::Decided),
            BucketMsg::Wake => self.step(Input::Wake),
            BucketMsg::Refuse => self.refuse(),
            BucketMsg::Tick => {
                self.step(Input::Tick);
                self.args.inbox.set_standing_queue(self.shard.standing_queue());
                self.schedule_sweep();
            }
            BucketMsg::Sweep => {
                self.step(Input::Sweep);
                self.schedule_sweep();
            }

            // All entries committed by earlier leaders are applied.
            BucketMsg::CaughtUp => {
                let (_, arrival) = self.args.group.state().read_arrival(|_| ());
                self.step(Input::CaughtUp(seen(arrival)));
            }
            BucketMsg::Recovered(time) => self.step(Input::Recovered(time)),
            BucketMsg::Reshape(reply) => {
                self.awaiting_reshape.push(reply);
                self.step(Input::LimitsChanged);
            }
            BucketMsg::HandOver(to, reply) => self.hand_over(to, reply),
        }
    }

    fn schedule_sweep(&mut self) {
        if self.shard.has_sweep_backlog() {
            let pause_ms = MIN_SWEEP_PAUSE_MS + 3 * u64::from(self.args.shard) % SWEEP_PAUSE_SPAN_MS;
            let sweep = self.myself.send_after(Duration::from_millis(pause_ms), || BucketMsg::Sweep).abort_handle();
            self.sweep.replace(sweep).iter().for_each(AbortHandle::abort);
        }
    }

    /// Updates the shard's timeouts. If they are about to be checked, a lost quorum shortens the wait for commits.
    fn follow_timeouts(&mut self, is_check: bool) {
        let BucketArgs { peers, group, .. } = &self.args;
        let timeouts = peers.timeouts();
        let (round_trip_ns, deadline_ns) = (nanos(timeouts.round_trip()), nanos(timeouts.deadline()));
        let has_quorum = !is_check || peers.is_majority_responsive(&group.voters());
        let commit_timeout_ns = if has_quorum { nanos(timeouts.commit_timeout()) } else { deadline_ns };
        let hold_extension_ns = round_trip_ns * i64::from(DEADLINE_ROUND_TRIPS);
        self.shard.set_timing(ShardTiming { round_trip_ns, deadline_ns, commit_timeout_ns, hold_extension_ns });
    }

    /// Passes an input to the shard and executes the resulting effects.
    fn step(&mut self, input: Input<Reply>) {
        let was_leading = self.shard.is_leading();
        let mut next = Some(input);
        while let Some(input) = next {
            let BucketArgs { group, environment, limits, lease, census, .. } = &self.args;
            let (clocks, limits) = (environment.clock.read(), Arc::clone(&limits.borrow()));
            let (has_lease, agreement) = (lease.is_valid(clocks.mono_ns), census.agreement());
            let shard = &mut self.shard;
            let effects = group
                .state()
                .read(|state| shard.step(&Context { state, clocks, limits: &limits, has_lease, agreement }, input));

            // Outside the state's lock, so that the group never waits for responses.
            let mut refunds = Vec::new();
            for undelivered in effects.into_iter().filter_map(|effect| self.carry_out(effect)) {
                let requests = undelivered.answers().iter().filter_map(Answer::undo);
                refunds.extend(requests.map(|request| ShardCall { request, waiter: None }));
            }
            next = (!refunds.is_empty()).then_some(Input::Requests(refunds));
        }

        self.args.inbox.note_queue(self.shard.take_longest_queue());
        self.tell_if_reshaped();
        if self.shard.is_leading() && !was_leading {
            self.drain();
        }
    }

    /// Executes an effect. Returns a response that could not be delivered.
    fn carry_out(&mut self, effect: Effect<Reply>) -> Option<ShardResponse> {
        match effect {
            Effect::Reply(reply, response) => return reply.deliver(response),
            Effect::Propose(command) => self.propose(command),
            Effect::AskReplicas { stamp, is_witnessed } => {
                let BucketArgs { shard, group, peers, .. } = &self.args;
                let myself = self.myself.clone();
                let tell = move |time| drop(myself.cast(BucketMsg::Recovered(time)));
                clock_recovery::ask(*shard, stamp, group, peers, is_witnessed, tell);
            }
            Effect::WakeAfter(span_ns) => {
                let wake = self.myself.send_after(duration(span_ns), || BucketMsg::Wake).abort_handle();
                self.wake.replace(wake).iter().for_each(AbortHandle::abort);
            }
            Effect::InvalidateDenials(bucket) => self.invalidate_denials(bucket),
            Effect::Report(milestone) => self.report(milestone),
            Effect::HandedOver => self.handed_over(),
            Effect::Stop(reason) => self.myself.stop(Some(reason.to_owned())),
        }

        None
    }

    /// Processes all requests in the inbox at a single timestamp.
    fn drain(&mut self) {
        if self.shard.is_leading() {
            let calls = self.args.inbox.drain();
            if calls.is_empty() {
                return;
            }
            tracing::debug!(target: LOG_TARGET, requests = calls.len(), "deciding request batch");
            self.args.environment.events.on(Event::Deciding { shard: self.args.shard, requests: calls.len() });
            self.step(Input::Requests(calls));
        } else if !self.is_refusing {
            self.is_refusing = true;
            self.myself.send_after(self.args.peers.timeouts().deadline(), || BucketMsg::Refuse);
        }
    }

    /// Rejects the requests in the inbox if the shard is still not leading at their deadline.
    fn refuse(&mut self) {
        debug_assert!(self.is_refusing, "the rejection timer fired without being set");
        self.is_refusing = false;
        if !self.shard.is_leading() {
            self.args.inbox.refuse();
        }
    }

    fn propose(&mut self, command: Command) {
        tracing::trace!(target: LOG_TARGET, %command, "proposing command");
        self.args.environment.events.on(Event::Proposed { shard: self.args.shard });
        let (group, leadership, myself) = (Arc::clone(&self.args.group), self.args.leadership, self.myself.clone());
        tokio::spawn(async move {
            let result = group.propose(leadership, &command).await;
            drop(myself.cast(BucketMsg::Completed(result)));
        });
    }

    fn completed(&mut self, result: Result<Applied, ProposeError>) {
        match result {
            Ok(applied) => self.step(Input::Committed(applied)),
            Err(ProposeError::NotLeader) => self.myself.stop(Some("the leadership has ended".to_owned())),
            Err(ProposeError::Stopped(reason)) => {
                tracing::error!(target: LOG_TARGET, reason, "failed to commit: the shard's Raft group has stopped on this node");
                self.myself.stop(Some("the group has stopped".to_owned()));
            }
        }
    }

    fn invalidate_denials(&self, bucket: BucketId) {
        let BucketArgs { shard, inbox, view, peers, .. } = &self.args;
        let notice = Notice::InvalidateDenial { shard: *shard, number: inbox.invalidate(), bucket };
        for node in view.load().nodes.keys().filter(|node| **node != peers.me()) {
            peers.tell(*node, &notice);
        }
    }

    fn report(&self, milestone: Milestone) {
        let shard = self.args.shard;
        self.args.environment.events.on(match milestone {
            Milestone::CalendarsCorrected => {
                // Other nodes notice the gap in the numbers, and forget all denials of the shard.
                self.args.inbox.invalidate();
                return tracing::info!(target: LOG_TARGET, "realigned calendar windows with the cluster's wall clock");
            }
            Milestone::ClockLate => Event::ClockLate { shard },
            Milestone::TookOver(leadership) => Event::TookOver { shard, leadership },
            Milestone::Committed(took_ns) => Event::Committed { shard, took_ns },
            Milestone::HandingOver => Event::HandingOver { shard },
            Milestone::HandedOver => Event::HandedOver { shard },
        });
    }

    fn tell_if_reshaped(&mut self) {
        let BucketArgs { group, limits, .. } = &self.args;
        if !self.awaiting_reshape.is_empty()
            && group.state().read(|state| state.limits_version()) >= limits.borrow().version()
        {
            self.awaiting_reshape.drain(..).for_each(|reply| reply.send(()).unwrap_or_default());
        }
    }

    fn hand_over(&mut self, to: Option<NodeId>, done: oneshot::Sender<()>) {
        if let Some(handover) = &mut self.handover {
            return handover.done.push(done);
        }
        self.handover = Some(Handover { to, done: vec![done] });
        self.step(Input::HandOver);
    }

    fn handed_over(&mut self) {
        if let Some(handover) = self.handover.take() {
            let group = Arc::clone(&self.args.group);
            tokio::spawn(async move {
                if let Some(to) = handover.to {
                    group.transfer(to).await;
                }
                handover.done();
            });
        }
        self.myself.stop(Some("handed over".to_owned()));
    }

    /// Cancels pending tasks and responds to all waiting callers.
    pub(crate) fn stopped(&mut self) {
        self.catching_up.abort();
        [self.wake.take(), self.sweep.take()].iter().flatten().for_each(AbortHandle::abort);
        for effect in self.shard.fail_waiters(self.args.environment.clock.read()) {
            self.carry_out(effect);
        }
        self.handover.take().into_iter().for_each(Handover::done);
        self.args.inbox.set_standing_queue(0);
        self.args.inbox.refuse();
    }
}
