//! Drives the [`Shard`] state machine for one leadership: supplies its inputs and executes its effects.
//!
//! # Invariants
//!
//! - Effects are executed in order, after the lock of the replicated state is released.
//! - The admissions in a response that cannot be delivered are refunded before the step returns, or by the next leader.
//! - Requests stay in the inbox until the shard leads, or until their deadline.

mod effects;
mod scripts;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::ActorRef;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tollgate_counters::ScriptRunner;
use tollgate_limiter::{Applied, GroupLoad, LeaderOptions, Limits, ShardId};
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::{Environment, Event};
use tollgate_peers::groups::{ShardCell, seen};
use tollgate_peers::lease::Lease;
use tollgate_peers::messaging::client::Peers;
pub(crate) use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::shard::reply::Reply;
use tollgate_peers::span::nanos;
use tollgate_peers::timeouts::DEADLINE_ROUND_TRIPS;
use tollgate_raft::{ProposeError, term_of};
use tollgate_shard::{BucketResult, Context, Input, Shard, ShardCall, ShardOptions, ShardRequest, ShardTiming};
use tracing::Span;

use crate::beat::Beat;
use crate::msg::BucketMsg;
use crate::script_turns::ScriptTurns;
use crate::slot::ShardSlot;

/// Log filters select this actor as a part of the node.
const LOG_TARGET: &str = "tollgate_node::shard::actor";

/// The delay before each part of a sweep: a minimum, and a span in which shards differ so that their parts rarely
/// coincide. Eight delays fit between two ticks.
const MIN_SWEEP_DELAY_MS: u64 = 40;
const SWEEP_DELAY_SPAN_MS: u64 = 64;

/// Settings that all bucket actors of a node share.
#[derive(Clone)]
pub struct BucketSettings {
    pub leader: LeaderOptions,
    /// The load of the shards that the node leads.
    pub group_load: GroupLoad,
    /// Number of nodes that share a limit while the group cannot commit.
    pub nodes: Arc<AtomicU64>,
    /// Runs the scripts in steps on counters; `None` if they get an error.
    pub scripts: Option<Arc<dyn ScriptRunner>>,
}

pub struct BucketArgs {
    pub shard: ShardId,
    /// How often the shard had moved when it came to its group.
    pub moves: u32,
    pub state: Arc<ShardCell>,
    /// The leadership of the shard's group. The actor stops when it ends.
    pub beat: Arc<Beat>,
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
    slot: Weak<ShardSlot>,
    pub(crate) shard: Shard<Reply>,
    /// The task that waits until all entries committed by earlier leaders are applied.
    catching_up: AbortHandle,
    /// The timer for the next [`BucketMsg::Wake`].
    wake: Option<AbortHandle>,
    /// The timer for the next [`BucketMsg::Sweep`].
    sweep: Option<AbortHandle>,
    /// True while a [`BucketMsg::RejectBuffered`] is scheduled.
    is_rejection_scheduled: bool,
    /// Steps that wait for a [`BucketMsg::RunScripts`], which is scheduled while there are any.
    script_turns: ScriptTurns<Reply>,
    /// Callers that wait until the shard enforces the latest limits.
    awaiting_limits: Vec<oneshot::Sender<()>>,
    /// Callers that wait for the handover to complete.
    awaiting_handover: Vec<oneshot::Sender<()>>,
}

impl Leadership {
    /// Creates the leadership, and starts waiting for the entries of earlier leaders to be applied.
    pub(crate) fn new(myself: ActorRef<BucketMsg>, args: BucketArgs, slot: Weak<ShardSlot>) -> Self {
        let options = ShardOptions {
            node: args.peers.me(),
            leader: args.settings.leader.clone(),
            deadline_ns: nanos(args.peers.timeouts().deadline()),
        };

        let clocks = args.environment.clock.read();
        let shard = args.state.read(|state| Shard::new(options, state, clocks));
        let shard = shard.with_scripts(args.settings.scripts.clone()).with_group_load(args.settings.group_load.clone());

        // It must not lead before it has applied everything that earlier leaders committed.
        let (group, leadership, actor) =
            (Arc::clone(args.beat.proposer().group()), args.beat.proposer().leadership(), myself.clone());
        let catching_up = tokio::spawn(async move {
            group.caught_up(leadership).await;
            drop(actor.cast(BucketMsg::CaughtUp));
        });

        let catching_up = catching_up.abort_handle();
        let span = tracing::info_span!(target: LOG_TARGET, "shard", node = args.peers.me(), shard = args.shard, term = term_of(leadership));
        Self {
            args,
            span,
            myself,
            slot,
            shard,
            catching_up,
            wake: None,
            sweep: None,
            is_rejection_scheduled: false,
            script_turns: ScriptTurns::new(),
            awaiting_limits: Vec::new(),
            awaiting_handover: Vec::new(),
        }
    }

    pub(crate) fn handle(&mut self, message: BucketMsg) {
        let span = self.span.clone();
        let _entered = span.enter();
        self.update_timing(matches!(message, BucketMsg::Wake));
        self.shard.set_finalized(self.args.view.load().is_finalized);
        match message {
            BucketMsg::Drain => self.drain(),
            BucketMsg::Completed(result) => self.completed(result),
            BucketMsg::Decided => self.step(Input::Decided),
            BucketMsg::Stamp => self.step(Input::Stamp),
            BucketMsg::Wake => self.step(Input::Wake),
            BucketMsg::Beat => self.step(Input::Beat),
            BucketMsg::RejectBuffered => self.reject_buffered(),
            BucketMsg::RunScripts => self.run_deferred_scripts(),
            BucketMsg::Tick => {
                self.step(Input::Tick);
                self.args.inbox.set_standing_queue(self.shard.current_longest_queue());
                self.schedule_sweep();
            }
            BucketMsg::Sweep => {
                self.step(Input::Sweep);
                self.schedule_sweep();
            }

            // All entries committed by earlier leaders are applied.
            BucketMsg::CaughtUp => {
                let (_, arrival) = self.args.state.read_arrival(|_| ());
                self.step(Input::CaughtUp(seen(arrival)));
            }
            BucketMsg::Recovered(time) => self.step(Input::Recovered(time)),
            BucketMsg::Reshape(reply) => {
                self.awaiting_limits.push(reply);
                self.step(Input::LimitsChanged);
            }
            BucketMsg::HandOver(reply) => {
                self.awaiting_handover.push(reply);
                self.step(Input::HandOver);
            }
        }
    }

    fn schedule_sweep(&mut self) {
        if self.shard.has_sweep_backlog() {
            let delay_ms = MIN_SWEEP_DELAY_MS + 3 * u64::from(self.args.shard) % SWEEP_DELAY_SPAN_MS;
            let sweep = self.myself.send_after(Duration::from_millis(delay_ms), || BucketMsg::Sweep).abort_handle();
            self.sweep.replace(sweep).iter().for_each(AbortHandle::abort);
        }
    }

    /// Updates the shard's timeouts. If they are about to be checked, a lost quorum shortens the wait for commits.
    fn update_timing(&mut self, is_check: bool) {
        let BucketArgs { peers, beat, .. } = &self.args;
        let timeouts = peers.timeouts();
        let (round_trip_ns, deadline_ns) = (nanos(timeouts.round_trip()), nanos(timeouts.deadline()));
        let has_quorum = !is_check || peers.reaches_majority(&beat.proposer().group().voters());
        let with_quorum = |timeout| if has_quorum { nanos(timeout) } else { deadline_ns };
        let (commit_timeout_ns, write_timeout_ns) =
            (with_quorum(timeouts.commit_timeout()), with_quorum(timeouts.write_timeout()));
        let hold_extension_ns = round_trip_ns * i64::from(DEADLINE_ROUND_TRIPS);
        self.shard.set_timing(ShardTiming {
            round_trip_ns,
            deadline_ns,
            commit_timeout_ns,
            write_timeout_ns,
            hold_extension_ns,
        });
    }

    /// Passes an input to the shard and executes the resulting effects.
    fn step(&mut self, input: Input<Reply>) {
        let was_leading = self.shard.is_leading();
        let mut next = Some(input);
        while let Some(input) = next {
            let BucketArgs { state, environment, limits, lease, census, .. } = &self.args;
            let (clocks, limits) = (environment.clock.read(), Arc::clone(&limits.borrow()));
            let (has_lease, wall_lead_ns) = (lease.is_valid(clocks.mono_ns), census.wall_lead_ns());
            let shard = &mut self.shard;
            let effects = state
                .read(|state| shard.step(&Context { state, clocks, limits: &limits, has_lease, wall_lead_ns }, input));

            // Outside the state's lock, so that the group never waits for responses.
            let mut refunds = Vec::new();
            for undelivered in effects.into_iter().filter_map(|effect| self.execute(effect)) {
                let requests = undelivered.results().iter().filter_map(BucketResult::undo);
                refunds.extend(requests.map(|request| ShardCall { request, waiter: None }));
            }
            if !self.shard.is_leading() {
                refunds.drain(..).for_each(|refund| self.args.inbox.reject(refund));
            }
            next = (!refunds.is_empty()).then_some(Input::Requests(refunds));
        }

        self.args.inbox.note_queue(self.shard.take_longest_queue());
        self.notify_if_limits_applied();
        if self.shard.is_leading() && !was_leading {
            self.decide_buffered();
        }
    }

    /// Processes the requests that arrived before the takeover. The seniority of those that may queue lacks their time in
    /// the inbox, so their routers must send them again.
    fn decide_buffered(&mut self) {
        let mut calls = self.args.inbox.drain();
        let queueing = calls.extract_if(.., |call| matches!(call.request, ShardRequest::Acquire(_, _, Some(_))));
        queueing.for_each(|call| self.args.inbox.reject(call));
        self.decide(calls);
    }

    /// Processes requests at a single timestamp, and then the scripts among them.
    fn decide(&mut self, mut calls: Vec<ShardCall<Reply>>) {
        if !calls.is_empty() {
            tracing::debug!(target: LOG_TARGET, requests = calls.len(), "deciding request batch");
            self.args.environment.events.on(Event::Deciding { shard: self.args.shard, requests: calls.len() });
            let scripts = self.take_scripts(&mut calls);
            if !calls.is_empty() {
                self.step(Input::Requests(calls));
            }
            if !scripts.is_empty() {
                self.run_scripts(scripts);
            }
        }
    }

    /// Processes all requests in the inbox, or buffers them until the shard leads.
    fn drain(&mut self) {
        if self.shard.is_leading() {
            self.decide(self.args.inbox.drain());
        } else if !self.is_rejection_scheduled {
            self.is_rejection_scheduled = true;
            self.myself.send_after(self.args.peers.timeouts().deadline(), || BucketMsg::RejectBuffered);
        }
    }

    /// Rejects the requests in the inbox if the shard is still not leading at their deadline.
    fn reject_buffered(&mut self) {
        debug_assert!(self.is_rejection_scheduled, "the rejection timer fired without being set");
        self.is_rejection_scheduled = false;
        if !self.shard.is_leading() {
            self.args.inbox.reject_all();
        }
    }

    fn completed(&mut self, result: Result<Applied, ProposeError>) {
        match result {
            Ok(applied) => self.step(Input::Committed(applied)),
            Err(ProposeError::NotLeader) => self.myself.stop(Some("the leadership has ended".to_owned())),
            Err(error @ (ProposeError::Stopped(_) | ProposeError::Unreadable)) => {
                tracing::error!(target: LOG_TARGET, %error, "failed to commit to the shard's Raft group");
                self.myself.stop(Some("the group has stopped".to_owned()));
            }
        }
    }

    fn notify_if_limits_applied(&mut self) {
        let BucketArgs { state, limits, .. } = &self.args;
        if !self.awaiting_limits.is_empty() && state.read(|state| state.limits_version()) >= limits.borrow().version() {
            reply_to_all(&mut self.awaiting_limits);
        }
    }

    /// Cancels pending tasks and responds to all waiting callers.
    pub(crate) fn stopped(&mut self) {
        self.catching_up.abort();
        [self.wake.take(), self.sweep.take()].iter().flatten().for_each(AbortHandle::abort);
        for effect in self.shard.fail_waiters(self.args.environment.clock.read()) {
            self.execute(effect);
        }
        self.reject_scripts(i64::MAX);
        reply_to_all(&mut self.awaiting_handover);
        self.args.inbox.set_standing_queue(0);
        self.args.inbox.reject_all();
    }
}

fn reply_to_all(waiting: &mut Vec<oneshot::Sender<()>>) {
    waiting.drain(..).for_each(|reply| reply.send(()).unwrap_or_default());
}
