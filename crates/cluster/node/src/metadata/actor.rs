//! Drives the metadata group: commits changes on the leader, publishes them locally, and renews this node's lease.
//!
//! # Invariants
//!
//! - A node reports a version to the metadata leader only after its router uses those limits, tokens and providers.
//! - A change of limits or tokens is acknowledged only when every lease for an older version has been replaced or has
//!   expired.
//! - At most one such change, one publication of limits and one rebalancing step are in progress.
//! - No rebalancing step starts while a removed node may hold a lease.

mod committing;
mod leases;
mod publishing;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tollgate_auth::Tokens;
use tollgate_limiter::Limits;
use tollgate_llm::Catalog;
use tollgate_metadata::moves::{Step, StepRotation};
use tollgate_metadata::view::View;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::lease::Lease;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::suspend::SuspendWatch;
use tollgate_raft::NodeId;
use tollgate_router::denial_cache::DenialCache;
use tollgate_router::limit_changes::LimitChanges;
use tollgate_router::locality::Locality;

use crate::alerts::attempts::Attempts;
use crate::metadata::granted_leases::GrantedLeases;
use crate::metadata::msg::{ChangeReply, MetaMsg, Proposal};
use crate::metadata::rebalancing;
use crate::metadata::version_gate::VersionGate;
use crate::node::supervisor_msg::SupervisorMsg;

/// Interval of lease and log maintenance.
const TICK: Duration = Duration::from_millis(100);

/// Intervals, in ticks, between checks for misplaced shards and for log compaction.
const REBALANCE_TICKS: u64 = 3;
const COMPACT_TICKS: u64 = 10;

pub(crate) struct MetaArgs {
    pub(crate) me: NodeId,
    pub(crate) group: Arc<MetaGroup>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) supervisor: ActorRef<SupervisorMsg>,
    pub(crate) publisher: MetadataPublisher,
    pub(crate) lease: Arc<Lease>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) attempts: Attempts,
    pub(crate) environment: Environment,
}

/// Publishes metadata to the node's components.
#[derive(Clone)]
pub(crate) struct MetadataPublisher {
    /// The bucket actors' limits, which are updated first.
    pub(crate) shards: watch::Sender<Arc<Limits>>,
    /// The router's limits. Updated once each locally led shard has committed them, or timed out and stopped deciding.
    pub(crate) router: Arc<ArcSwap<Limits>>,
    /// Notified of every limit change.
    pub(crate) changes: Arc<LimitChanges>,
    /// Cleared on every limit change.
    pub(crate) denials: Arc<DenialCache>,
    /// Membership and shard placement.
    pub(crate) view: Arc<ArcSwap<View>>,
    /// The router's view of the regions.
    pub(crate) locality: Arc<Locality>,
    /// API tokens.
    pub(crate) tokens: Arc<ArcSwap<Tokens>>,
    /// LLM providers and routes.
    pub(crate) catalog: Arc<ArcSwap<Catalog>>,
}

pub(crate) struct MetaActorState {
    me: NodeId,
    group: Arc<MetaGroup>,
    peers: Arc<Peers>,
    supervisor: ActorRef<SupervisorMsg>,
    publisher: MetadataPublisher,
    lease: Arc<Lease>,
    routes: Arc<Routes>,
    attempts: Attempts,
    environment: Environment,
    myself: ActorRef<MetaMsg>,
    /// The enforced version of the limits and tokens, and whether a newer one is being published.
    enforced_version: u64,
    is_publishing: bool,
    /// The leases granted by this node.
    granted: Arc<GrantedLeases>,
    suspends: SuspendWatch,
    /// The time of the last lease renewal, and whether a lease request is in flight.
    renewed: Option<Instant>,
    is_requesting_lease: bool,
    /// Whether a change is in progress. Others queue behind it, so they take effect in arrival order.
    is_changing: bool,
    queued_changes: VecDeque<(Proposal, ChangeReply)>,
    version_gate: Arc<VersionGate>,
    /// Whether a rebalancing step is in progress.
    is_rebalancing: bool,
    steps: StepRotation,
    ticks: u64,
}

pub(crate) struct MetaActor;

impl MetaActor {
    /// Spawns the actor and returns it with its join handle.
    pub(crate) async fn spawn(args: MetaArgs) -> Result<(ActorRef<MetaMsg>, JoinHandle<()>), ractor::SpawnErr> {
        Actor::spawn(None, Self, args).await
    }
}

impl Actor for MetaActor {
    type Msg = MetaMsg;
    type State = MetaActorState;
    type Arguments = MetaArgs;

    async fn pre_start(&self, myself: ActorRef<MetaMsg>, args: MetaArgs) -> Result<MetaActorState, ActorProcessingErr> {
        Ok(MetaActorState::new(myself, args))
    }

    async fn post_start(
        &self,
        myself: ActorRef<MetaMsg>,
        state: &mut MetaActorState,
    ) -> Result<(), ActorProcessingErr> {
        state.subscribe();
        state.applied();
        myself.send_interval(TICK, || MetaMsg::Tick);
        Ok(())
    }

    #[tracing::instrument(name = "node", skip_all, fields(node = state.me))]
    async fn handle(
        &self,
        _myself: ActorRef<MetaMsg>,
        message: MetaMsg,
        state: &mut MetaActorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            MetaMsg::Change(proposal, reply) => state.change(*proposal, reply),
            MetaMsg::Changed => state.changed(),
            MetaMsg::Applied => state.applied(),
            MetaMsg::Enforced(version) => state.enforced(version),
            MetaMsg::Lease(node, version, reply) => drop(reply.send(state.grant_lease(node, version))),
            MetaMsg::Leader(reply) => drop(reply.send(state.leader())),
            MetaMsg::LeaseWanted => state.request_lease(),
            MetaMsg::LeaseRequestEnded => state.is_requesting_lease = false,
            MetaMsg::Rebalanced { failed } => state.rebalanced(failed),
            MetaMsg::Tick => state.tick(),
        }

        Ok(())
    }
}

impl MetaActorState {
    fn new(myself: ActorRef<MetaMsg>, args: MetaArgs) -> Self {
        let MetaArgs { me, group, peers, supervisor, publisher, lease, routes, attempts, environment } = args;
        Self {
            suspends: SuspendWatch::new(Instant::now(), environment.clock.mono_ns()),
            me,
            group,
            peers,
            supervisor,
            publisher,
            lease,
            routes,
            attempts,
            environment,
            myself,
            enforced_version: 0,
            is_publishing: false,
            granted: Arc::default(),
            renewed: None,
            is_requesting_lease: false,
            is_changing: false,
            queued_changes: VecDeque::new(),
            version_gate: Arc::default(),
            is_rebalancing: false,
            steps: StepRotation::default(),
            ticks: 0,
        }
    }

    /// Subscribes to metadata changes and to demands for a lease.
    fn subscribe(&self) {
        let (mut changes, myself) = (self.group.state().changes(), self.myself.clone());
        tokio::spawn(async move { while changes.changed().await.is_ok() && myself.cast(MetaMsg::Applied).is_ok() {} });
        let (lease, myself) = (Arc::clone(&self.lease), self.myself.clone());
        tokio::spawn(async move {
            lease.wanted().await;
            while myself.cast(MetaMsg::LeaseWanted).is_ok() {
                lease.wanted().await;
            }
        });
    }

    fn leader(&self) -> Option<(NodeId, String)> {
        let leader = self.group.leader()?;
        let peer = self.group.state().read(|state| state.nodes().get(&leader).map(|member| member.peer.clone()))?;
        Some((leader, peer))
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.renew_lease();
        if self.publisher.locality.region().is_none() {
            self.publish_locality();
        }
        if self.ticks.is_multiple_of(REBALANCE_TICKS) {
            self.rebalance();
        }
        if self.ticks.is_multiple_of(COMPACT_TICKS) {
            let group = Arc::clone(&self.group);
            tokio::spawn(async move { group.compact(false).await });
        }
    }
}

/// Rebalancing, one step at a time.
impl MetaActorState {
    fn rebalance(&mut self) {
        if self.is_rebalancing || self.group.leadership().is_none() {
            return;
        }

        let view = self.publisher.view.load_full();
        if self.may_removed_node_decide(&view) {
            return;
        }
        let Some(step) = self.steps.choose(rebalancing::due_steps(&view, &self.group, &self.routes, &self.peers))
        else {
            return;
        };

        // One step at a time: the next is planned from this one's result.
        self.is_rebalancing = true;
        let (group, peers, supervisor) = (Arc::clone(&self.group), Arc::clone(&self.peers), self.supervisor.clone());
        let (attempts, myself) = (self.attempts.clone(), self.myself.clone());
        tokio::spawn(async move {
            tracing::info!(%step, "rebalancing cluster");
            let is_done = rebalancing::run_step(step.clone(), &group, &peers, &supervisor, &attempts).await;
            drop(myself.cast(MetaMsg::Rebalanced { failed: (!is_done).then_some(step) }));
        });
    }

    fn rebalanced(&mut self, failed: Option<Step>) {
        self.is_rebalancing = false;
        if let Some(step) = failed {
            self.steps.postpone(step);
        }
    }
}
