//! Evaluates alert rules and delivers notifications.
//!
//! The metadata leader evaluates the samples of all nodes, and commits state transitions and their notifications in one
//! entry. Other nodes only forward their samples.
//!
//! # Invariants
//!
//! - An evaluation belongs to one confirmed leadership, and has at most one entry of transitions or a digest in flight.
//!   After a failed write, it restarts from the committed state.
//! - A delivery attempt is committed before it starts, so a deposed leader cannot start one. Its outcome is committed
//!   afterwards, so the next leader knows which notifications may have arrived.
//! - This actor has at most one delivery in flight to each receiver.
//! - A paused cluster commits transitions, but plans and sends no notification. What still fires is planned afterwards.

mod deliveries;
mod surveys;
mod writes;

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tollgate_alerts::{
    Accounts, AlertOptions, Cutoffs, Evaluator, InheritedAttempts, Labels, RecentTrips, Refreshes, Signal, Subject,
    Transition, Values, Watch, Window,
};
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::{Environment, Event};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::wire::Notice;
use tollgate_raft::{LeaderId, NodeId};
use tollgate_router::router::Router;

use crate::alerts::attempts::Attempts;
use crate::alerts::breakers;
use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::budget_survey::SurveyResult;
use crate::alerts::delivery_attempt::ATTEMPT_ENDED_MS;
use crate::alerts::ledger::LedgerClock;
use crate::alerts::relay::RelaySearch;
use crate::alerts::samples::{QueuedSample, Samples};
use crate::alerts::warnings::{WarningQueue, WarningTransfer};
use crate::meter::Meter;

/// Interval between rule evaluations.
const TICK: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum AlertMsg {
    /// From a task of this actor: an entry's number, and whether it was committed.
    Written(u64, bool),
    /// From a task of this actor: the delivery attempt has ended, so this receiver can get its next message.
    Attempted(String),
    /// From a timer of this actor.
    Tick,
}

#[derive(Clone)]
pub(crate) struct AlertArgs {
    pub(crate) me: NodeId,
    /// The cluster ID. Combined with a message number, it forms a globally unique delivery ID.
    pub(crate) cluster: u128,
    pub(crate) group: Arc<MetaGroup>,
    pub(crate) census: Arc<Census>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) samples: Arc<Samples>,
    pub(crate) router: Arc<Router>,
    pub(crate) budget_holds: Arc<BudgetHolds>,
    pub(crate) meter: Arc<Meter>,
    /// Set once the node has started.
    pub(crate) warning_queue: Arc<OnceLock<Weak<dyn WarningQueue>>>,
    pub(crate) attempts: Attempts,
    pub(crate) options: watch::Receiver<AlertOptions>,
    pub(crate) environment: Environment,
}

pub(crate) struct AlertState {
    args: AlertArgs,
    myself: ActorRef<AlertMsg>,
    /// Set while this node is the metadata leader.
    evaluation: Option<Evaluation>,
    /// Number of entries that this actor has written.
    entries: u64,
    /// Receivers with a delivery in flight, or in the delay after one.
    busy_receivers: BTreeSet<String>,
    /// Runs while this node leads without receivers of its own.
    search: RelaySearch,
    /// The latest transfer of quota warnings.
    transfer: Option<JoinHandle<()>>,
}

/// Evaluation state for one leadership of the metadata group.
struct Evaluation {
    leadership: LeaderId,
    options: AlertOptions,
    clock: LedgerClock,
    window: Window,
    trips: RecentTrips,
    refreshes: Refreshes,
    evaluator: Evaluator,
    /// Transitions that are not committed yet.
    transitions: VecDeque<Transition>,
    /// Number of the entry that is being written.
    writing: Option<u64>,
    /// The ledger's advance count, as last seen by this evaluation.
    advances: u64,
    /// Attempts of earlier leaders that may still arrive.
    inherited: InheritedAttempts,
    /// The survey of budgets that is running, and the values of the last one until they are evaluated.
    survey: Option<JoinHandle<SurveyResult>>,
    budgets: Option<Values>,
    exhausted_budgets: Option<Values>,
    /// The denials of budgets since the last survey began.
    budget_denials: Cutoffs,
    accounts: Accounts,
}

pub(crate) struct AlertActor;

impl AlertActor {
    pub(crate) async fn spawn(args: AlertArgs, supervisor: ActorCell) -> Result<ActorRef<AlertMsg>, ractor::SpawnErr> {
        let (actor, _) = Self::spawn_linked(None, Self, args, supervisor).await?;
        Ok(actor)
    }
}

impl Actor for AlertActor {
    type Msg = AlertMsg;
    type State = AlertState;
    type Arguments = AlertArgs;

    async fn pre_start(&self, myself: ActorRef<AlertMsg>, args: AlertArgs) -> Result<AlertState, ActorProcessingErr> {
        Ok(AlertState {
            args,
            myself,
            evaluation: None,
            entries: 0,
            busy_receivers: BTreeSet::new(),
            search: RelaySearch::default(),
            transfer: None,
        })
    }

    async fn post_start(&self, myself: ActorRef<AlertMsg>, _state: &mut AlertState) -> Result<(), ActorProcessingErr> {
        myself.send_interval(TICK, || AlertMsg::Tick);
        Ok(())
    }

    #[tracing::instrument(name = "node", skip_all, fields(node = state.args.me))]
    async fn handle(
        &self,
        _myself: ActorRef<AlertMsg>,
        message: AlertMsg,
        state: &mut AlertState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AlertMsg::Written(number, is_written) => state.written(number, is_written),
            AlertMsg::Attempted(receiver) => state.attempted(&receiver),
            AlertMsg::Tick => state.tick(),
        }
        Ok(())
    }
}

impl AlertState {
    fn tick(&mut self) {
        self.follow_leadership();
        self.route_samples();
        self.survey_budgets();
        self.evaluate();
        self.transfer_warnings();
        self.deliver();
    }

    /// Starts moving the queued quota warnings to the outbox, unless that is under way.
    fn transfer_warnings(&mut self) {
        let is_idle = self.transfer.as_ref().is_none_or(JoinHandle::is_finished);
        if let Some(Evaluation { leadership, clock, options, .. }) = &self.evaluation
            && is_idle
            && !self.is_paused()
            && self.args.router.limits().iter().any(|(_, limit)| !limit.warn_at.is_empty())
            && let Some(queue) = self.args.warning_queue.get().and_then(Weak::upgrade)
        {
            let (group, clock, policy) = (Arc::clone(&self.args.group), clock.clone(), options.policy.clone());
            let transfer = WarningTransfer { queue, group, leadership: *leadership, clock, policy };
            self.transfer = Some(tokio::spawn(transfer.run()));
        }
    }

    fn is_paused(&self) -> bool {
        self.args.group.state().read(|state| state.is_paused())
    }

    /// Starts, restarts or stops the evaluation when leadership or the configuration changes.
    fn follow_leadership(&mut self) {
        // Until a quorum confirms it, a leader may not know all of its predecessor's commits.
        let leadership = self.args.group.leadership().filter(|_| self.args.group.confirmed_at().is_some());
        let Some(options) = self.options(leadership) else {
            self.evaluation.take_if(|evaluation| Some(evaluation.leadership) != leadership);
            return;
        };
        let advances = self.args.group.state().read(|state| state.alerts().advances());

        // Wait for an entry in flight: it determines the alert state even if the configuration has changed.
        let may_continue = |evaluation: &Evaluation| {
            let is_known = evaluation.options == options && evaluation.advances == advances;
            Some(evaluation.leadership) == leadership && (evaluation.writing.is_some() || is_known)
        };

        if self.evaluation.as_ref().is_some_and(may_continue) {
            return;
        }

        let before = self.evaluation.take().filter(|evaluation| Some(evaluation.leadership) == leadership);
        self.evaluation = leadership.map(|leadership| self.start_evaluation(leadership, options, before));
    }

    /// Returns this node's settings, or the relay's. Returns `None` until it is known whether there is a relay.
    fn options(&mut self, leadership: Option<LeaderId>) -> Option<AlertOptions> {
        let own = self.args.options.borrow_and_update().clone();
        if leadership.is_none() || !own.policy.receivers.is_empty() {
            self.search = RelaySearch::default();
            return Some(own);
        }

        let AlertArgs { me, peers, view, .. } = &self.args;
        let is_known =
            self.search.advance(peers, view.load().nodes.keys().copied().filter(|node| node != me).collect());
        is_known.then(|| self.search.relay.as_ref().map_or(own, |(_, options)| options.clone()))
    }

    /// Starts an evaluation from the committed state, keeping the samples of `before`.
    fn start_evaluation(
        &self,
        leadership: LeaderId,
        options: AlertOptions,
        mut before: Option<Evaluation>,
    ) -> Evaluation {
        let (latest_ms, advances, standing) = self.args.group.state().read(|state| {
            let standing = state.alerts().standing();
            let standing =
                standing.map(|(subject, standing)| (subject.clone(), standing.signal, standing.watch.clone()));
            let standing: Vec<(Subject, _, Watch)> = standing.collect();
            (state.alerts().latest_ms(), state.alerts().advances(), standing)
        });

        // Within one leadership, keep the clock and the inherited attempts.
        let begin = || LedgerClock::begin(Arc::clone(&self.args.environment.clock), latest_ms);
        let clock = before.as_ref().map_or_else(begin, |before| before.clock.clone());
        let inherit = || {
            let now_ms = clock.now_ms();
            self.args.group.state().read(|state| InheritedAttempts::of(state.alerts(), now_ms, ATTEMPT_ENDED_MS))
        };

        let inherited = before.as_ref().map_or_else(inherit, |before| before.inherited.clone());

        let accounts = before.as_mut().map(|before| std::mem::take(&mut before.accounts)).unwrap_or_else(|| {
            let mut accounts = Accounts::default();
            let firing = standing.iter().filter(|(_, signal, _)| *signal == Signal::ProviderAccount);
            firing.for_each(|(subject, ..)| accounts.resume(&subject.labels));
            accounts
        });

        let (evaluator, unknown) = Evaluator::new(options.rules.clone(), standing, clock.now_ms());
        Evaluation {
            leadership,
            options,
            clock,
            survey: before.as_mut().and_then(|before| before.survey.take()),
            budgets: None,
            exhausted_budgets: None,
            budget_denials: before
                .as_mut()
                .map(|before| std::mem::take(&mut before.budget_denials))
                .unwrap_or_default(),
            accounts,
            trips: before.as_mut().map(|before| std::mem::take(&mut before.trips)).unwrap_or_default(),
            refreshes: Refreshes::default(),
            window: before.map(|before| before.window).unwrap_or_default(),
            evaluator,
            transitions: unknown.into(),
            writing: None,
            advances,
            inherited,
        }
    }

    /// Adds samples to the evaluation, or forwards this node's to the metadata leader. Without a leader they stay
    /// queued.
    fn route_samples(&mut self) {
        let AlertArgs { me, group, peers, view, samples, .. } = &self.args;
        if let Some(evaluation) = &mut self.evaluation {
            evaluation.expect_members(&view.load());
            return samples.drain().into_iter().for_each(|queued| evaluation.add_sample(queued));
        }

        // A replica on a full or failed disk misses leader changes. Broadcast, so that the disk still raises an alert.
        let is_stalled = !group.is_running() || group.is_write_blocked();
        let may_lead = |node: &NodeId| node != me && (is_stalled || group.leader() == Some(*node));
        let leaders: Vec<NodeId> = view.load().nodes.keys().copied().filter(may_lead).collect();
        if !leaders.is_empty() {
            let own = samples.drain().into_iter().filter(|queued| queued.node == *me).map(notice);
            own.for_each(|notice| leaders.iter().for_each(|leader| peers.notify(*leader, &notice)));
        }
    }

    /// Evaluates all rules, and commits the resulting transitions and notifications.
    fn evaluate(&mut self) {
        let Some(evaluation) = self.evaluation.as_mut().filter(|evaluation| evaluation.writing.is_none()) else {
            return;
        };
        let skipped = evaluation.evaluate_signals(&self.args);
        if skipped > 0 {
            self.args.environment.events.on(Event::AlertSubjectsSkipped { subjects: skipped });
        }
        if self.is_paused() || !self.write_digest() {
            self.write_transitions();
        }
    }
}

impl Evaluation {
    fn expect_members(&mut self, view: &View) {
        let nodes: BTreeSet<NodeId> = view.nodes.keys().copied().collect();
        self.window.expect(&nodes, self.clock.mono_ms(Instant::now()));
    }

    fn add_sample(&mut self, QueuedSample { node, mut sample, at }: QueuedSample) {
        for (provider, cause) in std::mem::take(&mut sample.accounts) {
            self.accounts.record(&provider, cause.as_deref());
        }
        for (bucket, needed) in std::mem::take(&mut sample.budget_denials) {
            self.budget_denials.deny(bucket, needed);
        }

        let now = Instant::now();
        let age_ms = now.saturating_duration_since(at).as_millis().try_into().unwrap_or(i64::MAX);
        self.window.take(node, sample, age_ms, self.clock.mono_ms(now));
    }

    /// Evaluates the current signals. Returns the number of subjects skipped for lack of capacity.
    fn evaluate_signals(&mut self, AlertArgs { census, samples, group, view, .. }: &AlertArgs) -> u64 {
        let mut readings = self.window.read(self.clock.mono_ms(Instant::now()));
        let (history, open) = group
            .state()
            .read(|state| (breakers::trips(state.guard()), breakers::open(state.guard(), state.catalog())));
        self.trips.attribute(&history, &open, &mut readings, self.clock.now_ms());

        // The previous release cannot read the transitions of these signals.
        group.state().read(|state| self.accounts.retain(|provider| state.catalog().provider(provider).is_some()));
        if group.state().read(|state| state.is_finalized()) {
            readings.values.insert(Signal::ProviderAccount, self.accounts.read());
            readings.values.extend(self.exhausted_budgets.take().map(|values| (Signal::BudgetExhausted, values)));
        }

        readings.set_flags(Signal::NoRoom, &census.full_nodes());
        readings.mark_missing(Signal::NoRoom, view.load().nodes.keys().copied());
        readings.values.extend(self.budgets.take().map(|values| (Signal::BudgetUsed, values)));
        readings.values.extend(samples.paused_queues.lock().take().map(|values| (Signal::QueuePaused, values)));
        if let Some(taken_ms) = group.state().read(|state| state.history().last_backup_ms) {
            let hours = self.clock.now_ms().saturating_sub(taken_ms).max(0) as f64 / 3_600_000.0;
            readings.values.insert(Signal::BackupAge, [(Labels::default(), Some(hours))].into());
        }
        let before = self.evaluator.overlooked;
        self.transitions.extend(self.evaluator.evaluate(self.clock.now_ms(), &readings));
        self.evaluator.overlooked - before
    }
}

fn notice(QueuedSample { sample, at, .. }: QueuedSample) -> Notice {
    let age_ms = at.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
    Notice::Sample { age_ms, sample: Box::new(sample) }
}
