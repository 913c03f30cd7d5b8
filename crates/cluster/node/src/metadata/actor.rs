//! Drives the metadata group: commits changes on the leader, publishes them locally, and renews this node's lease.

mod leases;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tollgate_auth::Tokens;
use tollgate_limiter::{Limits, Planted};
use tollgate_llm::Catalog;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::condition::Unchanged;
use tollgate_metadata::moves::{Step, StepRotation};
use tollgate_metadata::state::{Applied, Change, Command};
use tollgate_metadata::view::View;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::lease::Lease;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::suspend::SuspendWatch;
use tollgate_raft::NodeId;
use tollgate_router::denial_cache::DenialCache;
use tollgate_router::locality::Locality;
use tollgate_router::rematching::LimitChanges;

use crate::alerts::attempts::Attempts;
use crate::metadata::granted_leases::GrantedLeases;
use crate::metadata::msg::{ChangeReply, MetaMsg, Proposal};
use crate::metadata::propose::{CHANGE_DEADLINE, propose};
use crate::metadata::rebalancing;
use crate::node::supervisor_msg::SupervisorMsg;

/// Maximum queued changes. Further changes are rejected immediately.
const MAX_QUEUED_CHANGES: usize = 256;

/// Maximum time that a limit change waits for shard failovers: an election plus the usual horizon.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(4);

/// Maximum wait for locally led shards to commit a limit change. The lease is not renewed meanwhile.
///
/// After a crash, a shard that committed the change enforces it immediately. Other shards refill at the old rate until
/// their leader sees the change.
const RESHAPE_DEADLINE: Duration = Duration::from_millis(500);

/// Interval of lease and log maintenance.
const TICK: Duration = Duration::from_millis(100);

/// Intervals, in ticks, between checks for misplaced shards and for log compaction.
const REBALANCE_TICKS: u64 = 3;
const COMPACT_TICKS: u64 = 10;

/// A node that has found no quorum after this many ticks trusts the region in its own replica.
const CATCH_UP_TICKS: u64 = 30;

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

/// Publishing metadata.
impl MetaActorState {
    /// Publishes the applied state to the node's components.
    fn applied(&mut self) {
        let view = self.group.state().read(|state| View::of(state));
        if **self.publisher.view.load() != view {
            self.publisher.view.store(Arc::new(view));
            drop(self.supervisor.cast(SupervisorMsg::PlacementChanged));
        }
        self.publish_locality();
        self.publish_catalog();
        self.publish_tokens();
        self.publish_limits();
    }

    fn publish_locality(&self) {
        let view = self.publisher.view.load();
        let region_of = |node: NodeId| view.location(node).region.as_deref();

        // A process keeps the first region that it adopts. After a crash, the replica can lack a later registration
        // that makes this one a mistake, unless other members share it.
        let mut others = view.nodes.keys().filter(|node| **node != self.me);
        let is_shared = view.nodes.len() == 1 || others.any(|node| region_of(*node) == region_of(self.me));
        let is_current = self.group.has_recovered() && self.lease.is_valid(self.environment.clock.mono_ns());
        let may_adopt = is_shared || is_current || self.ticks >= CATCH_UP_TICKS;
        let own = view.region(region_of(self.me).unwrap_or_default()).filter(|_| may_adopt);
        self.publisher.locality.update(own, view.nodes.keys().map(|node| (*node, region_of(*node))));
    }

    /// Publishes the latest providers and routes.
    fn publish_catalog(&self) {
        let known = self.publisher.catalog.load().version();
        let newer = self.group.state().read(|state| {
            let catalog = state.catalog();
            (catalog.version() != known).then(|| Arc::new(catalog.clone()))
        });
        if let Some(newer) = newer {
            self.publisher.catalog.store(newer);
        }
    }

    /// Publishes the latest API tokens.
    fn publish_tokens(&self) {
        let known = self.publisher.tokens.load().revision();
        let newer = self.group.state().read(|state| {
            let tokens = state.tokens();
            (tokens.revision() != known).then(|| Arc::new(tokens.clone()))
        });
        if let Some(newer) = newer {
            self.publisher.tokens.store(newer);
        }
    }

    /// Publishes the latest limits: first to locally led shards, then to the router.
    fn publish_limits(&mut self) {
        let known = self.publisher.router.load().version();
        let (version, limits) = self.group.state().read(|state| {
            let limits = state.limits();
            (
                state.version(),
                (limits.version() != known).then(|| Arc::new(self.publisher.locality.bind(limits.clone()))),
            )
        });
        if self.is_publishing || version == self.enforced_version {
            return;
        }

        // Publish after reading the version, so that every token and invalidation that it covers is in effect.
        self.publish_tokens();
        self.publish_catalog();
        let Some(limits) = limits else {
            self.enforced_version = version;
            self.request_lease();
            return;
        };

        self.is_publishing = true;
        let (publisher, supervisor, myself) = (self.publisher.clone(), self.supervisor.clone(), self.myself.clone());
        tokio::spawn(async move {
            publisher.shards.send_replace(Arc::clone(&limits));
            let (done, reshaped) = oneshot::channel();
            drop(supervisor.cast(SupervisorMsg::Reshape(done)));

            // Failure is safe: a stopped supervisor leads no shards, and a shard that cannot commit stops deciding.
            drop(tokio::time::timeout(RESHAPE_DEADLINE, reshaped).await);
            publisher.router.store(limits);
            if !Planted::DenialsOutliveChange.is_made() {
                publisher.denials.clear();
            }
            publisher.changes.announce();

            drop(myself.cast(MetaMsg::Enforced(version)));
        });
    }

    fn enforced(&mut self, version: u64) {
        debug_assert!(self.is_publishing, "limits took effect without being published");
        debug_assert!(
            version >= self.enforced_version,
            "the limits go back from version {} to {version}",
            self.enforced_version
        );
        self.is_publishing = false;
        self.enforced_version = version;
        self.publish_limits();
        self.request_lease();
    }
}

/// Committing metadata changes.
impl MetaActorState {
    fn change(&mut self, proposal: Proposal, reply: ChangeReply) {
        let Some(leadership) = self.group.leadership() else {
            drop(reply.send(Err(ChangeFailure::NotLeader)));
            return;
        };

        self.granted.table().lead(leadership, Instant::now());
        if !proposal.change.is_of_rules() {
            // Do not queue membership changes: a limit change ahead of them may be waiting for those nodes.
            let (group, Proposal { id, change, .. }) = (Arc::clone(&self.group), proposal);
            tokio::spawn(async move { drop(reply.send(propose(&group, Command::Change(id, change)).await)) });
        } else if self.queued_changes.len() >= MAX_QUEUED_CHANGES {
            drop(reply.send(Err(ChangeFailure::TooManyWaiting)));
        } else {
            self.queued_changes.push_back((proposal, reply));
            self.start_next();
        }
    }

    fn changed(&mut self) {
        debug_assert!(self.is_changing, "a change has ended that was not begun");
        self.is_changing = false;
        self.start_next();
    }

    fn start_next(&mut self) {
        if self.is_changing {
            return;
        }

        let Some((Proposal { id, change, condition }, reply)) = self.queued_changes.pop_front() else { return };
        self.is_changing = true;
        let (group, granted, myself) = (Arc::clone(&self.group), Arc::clone(&self.granted), self.myself.clone());
        let (routes, peers) = (Arc::clone(&self.routes), Arc::clone(&self.peers));
        tokio::spawn(async move {
            let done = async {
                let command = Command::Change(id, prepare(&group, &routes, &peers, change).await?);
                let is_outdated =
                    |condition: &Unchanged| group.state().read(|state| !state.has_made(id) && !condition.holds(state));
                if condition.as_deref().is_some_and(is_outdated) {
                    return Ok(Applied::Superseded);
                }
                let result = tokio::time::timeout(CHANGE_DEADLINE, commit_and_enforce(&group, &granted, command)).await;
                result.unwrap_or(Err(ChangeFailure::NotEverywhere))
            };
            drop(reply.send(done.await));
            drop(myself.cast(MetaMsg::Changed));
        });
    }
}

/// Adapts a change to the current limits, and waits until it can be proposed.
async fn prepare(
    group: &MetaGroup,
    routes: &Routes,
    peers: &Peers,
    mut change: Change,
) -> Result<Change, ChangeFailure> {
    // A leader that was just elected may not have applied the last change of its predecessor.
    let caught_up = group.caught_up(group.leadership().ok_or(ChangeFailure::NotLeader)?);
    tokio::time::timeout(CHANGE_DEADLINE, caught_up).await.map_err(|_| ChangeFailure::NotLeader)?;
    group.state().read(|state| state.keep_buckets(&mut change));

    // Delay an algorithm change until shards have recovered from failover. Otherwise bucket state would be lost, and a
    // slower rate would magnify the failover loss. The timeout keeps a leaderless shard from blocking changes.
    if group.state().read(|state| state.reshapes(&change)) {
        drop(tokio::time::timeout(RECOVERY_DEADLINE, routes.until_recovered(|node| peers.is_alive(node))).await);
    }
    Ok(change)
}

/// Commits a limit or token change, and waits until no node enforces an older version.
async fn commit_and_enforce(
    group: &MetaGroup,
    granted: &GrantedLeases,
    change: Command,
) -> Result<Applied, ChangeFailure> {
    let applied = propose(group, change).await?;
    let version = group.state().read(|state| state.version());
    granted.wait_until_enforced(group, version).await;
    Ok(applied)
}

/// Rebalancing shards, one at a time.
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
