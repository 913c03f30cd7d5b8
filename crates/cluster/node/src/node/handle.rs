//! The public handle of a running node: startup, decisions and status.

mod alerts;
mod buckets;
mod census;
mod corrections;
mod definitions;
mod ending;
mod files;
mod first_file;
mod guard;
mod joining;
mod membership;
mod providers;
mod quorums;
mod region_check;
mod registration;
mod slices;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::{BoxFuture, select_all};
use ractor::ActorRef;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tollgate_alerts::AlertOptions;
use tollgate_auth::{TokenKey, Tokens};
use tollgate_limiter::{Budget, Costs, Limits, Planted, ShardId};
use tollgate_llm::Catalog;
use tollgate_metadata::history::History;
use tollgate_metadata::location::Location;
use tollgate_metadata::state::Identity;
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::{MetaGroup, OpenGroup, OpenGroups};
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::queue_fill::QueueFill;
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::quorum_watch::{QuorumTicker, QuorumWatch};
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::NodeId;
use tollgate_router::outage::charges::ChargeTask;
use tollgate_router::refunds::release_task::ReleaseTask;
use tollgate_router::request::Request;
use tollgate_router::reservation::Reservation;
use tollgate_router::router::Router;
use tollgate_router::settlement::renewer::RenewError;
use tollgate_router::settlement::settler::{SettleReservationError, Settled};
use tollgate_router::slices::prefetcher::PrefetchTask;
use tollgate_router::verdict::{AcquireError, Verdict};
use tollgate_storage::StorageHealth;

pub use corrections::{BudgetUsage, CorrectionError};
pub use definitions::Definitions;
pub use slices::Slice;

use crate::alerts::attempts::Attempts;
use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::relay::RelayService;
use crate::alerts::samples::Samples;
use crate::alerts::test_messages::ReceiverTests;
use crate::backup::exports::{Exports, MAX_BACKUPS};
use crate::jobs::leader::JobLeaders;
use crate::metadata::actor::MetaActor;
use crate::metadata::msg::MetaMsg;
use crate::node::change_client::ChangeClient;
use crate::node::components::Components;
use crate::node::dispatcher::RpcDispatcher;
use crate::node::heartbeat::Heartbeat;
use crate::node::hosting::GroupHost;
use crate::node::identity::NodeIdentity;
use crate::node::options::{Bootstrap, START_DEADLINE};
use crate::node::status::{ClusterStatus, Fingerprint, ShardStatus};
use crate::node::status_reporter::StatusReporter;
use crate::node::supervisor::{SupervisorActor, SupervisorArgs};
use crate::node::supervisor_msg::SupervisorMsg;
use crate::node::{bootstrap, hosting};
use crate::{Link, NodeOptions, NotReady, StartError};

/// Polling interval during startup and shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A running node.
pub struct Node {
    me: NodeId,
    meta: Arc<MetaGroup>,
    open: OpenGroups,
    meta_actor: ActorRef<MetaMsg>,
    supervisor: ActorRef<SupervisorMsg>,
    router: Arc<Router>,
    changes: ChangeClient,
    reporter: StatusReporter,
    view: Arc<ArcSwap<View>>,
    tokens: Arc<ArcSwap<Tokens>>,
    catalog: Arc<ArcSwap<Catalog>>,
    token_key: TokenKey,
    signing_key: [u8; 32],
    peers: Arc<Peers>,
    dispatcher: Arc<RpcDispatcher>,
    left: watch::Receiver<bool>,
    failed: watch::Receiver<bool>,
    file_applied: AtomicBool,
    /// Whether the cluster has ignored the last file because of its age.
    is_file_stale: AtomicBool,
    /// See [`Startup::checks_region`](crate::Startup::checks_region).
    checks_region: bool,
    /// Set once the replicas have caught up, so that shards which move here later do not affect readiness.
    has_recovered: AtomicBool,
    heartbeat: Heartbeat,
    quorums: Arc<QuorumWatch>,
    _quorum_ticker: QuorumTicker,
    router_tasks: (ChargeTask, ReleaseTask, PrefetchTask),
    own: NodeIdentity,
    location: Location,
    identity: Identity,
    memory_cap: Budget,
    census: Arc<Census>,
    inboxes: Arc<[Arc<Inbox>]>,
    samples: Arc<Samples>,
    budget_holds: Arc<BudgetHolds>,
    attempts: Attempts,
    alerts: watch::Sender<AlertOptions>,
    receiver_tests: ReceiverTests,
    environment: Environment,
    jobs: Arc<JobLeaders>,
    exports: Arc<Exports>,
    backup_permits: Arc<Semaphore>,
}

impl Node {
    /// Starts a node from its storage, and returns once it has joined its cluster.
    ///
    /// A standalone node can then serve requests. A node in a larger cluster needs a quorum: see [`Node::is_ready`].
    ///
    /// # Errors
    /// Fails if the data is unreadable, the disk is not writable, or the options conflict with the data or the peers.
    pub fn start(
        options: NodeOptions,
        environment: Environment,
        link: Link,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            let hosting = GroupHost::start(&options, environment, link).await?;
            let census = Arc::clone(&hosting.census);
            tokio::select! {
                biased;
                outdated = census.outdated() => Err(census.mark_outdated(outdated).await.into()),
                started = Box::pin(Self::start_groups(options, hosting)) => started,
            }
        })
    }

    async fn start_groups(options: NodeOptions, hosting: GroupHost) -> Result<Arc<Self>, StartError> {
        let open = Arc::default();
        let meta = bootstrap::open_meta(&options, &hosting).await?;
        let heartbeat = Heartbeat::start(Arc::clone(&meta), Arc::clone(&open), &hosting);
        let identity = bootstrap::join_cluster(&options, &meta, &hosting).await?;
        tracing::info!(node = hosting.me, shards = identity.shards, "joined cluster");
        let hosted = hosting::open_groups(&options, &identity, &meta, &hosting).await?;
        let node = Arc::new(Self::with_actors(&options, identity, meta, hosted, hosting, (open, heartbeat)).await?);
        node.budget_holds.provider_batches.get_or_init(|| Arc::downgrade(&node) as _);
        if options.identity.cluster.is_none() && node.meta.has_joined() {
            node.measure_round_trips().await;
        }
        let forming_alone = options.forming == Bootstrap::Alone && node.view.load().nodes.len() == 1;
        if forming_alone {
            wait_for_leader("every shard", || node.reporter.check_serving().is_ok()).await?;
            node.update_http(&options.http).await?;
            node.update_location().await?;
            if node.accepts_file(&options.startup).await {
                node.apply_file(options.limits).await?;
            }
        } else {
            // The address comes first, so that clients can find every node that is ready.
            let weak = Arc::downgrade(&node);
            tokio::spawn(async move {
                Self::announce_http(weak.clone(), options.http).await;
                if first_file::review(&weak, &options.startup, options.identity.cluster.is_some()).await {
                    first_file::apply(weak, options.limits).await;
                }
            });
        }
        tokio::spawn(Self::maintain_location(Arc::downgrade(&node)));

        Ok(node)
    }

    async fn with_actors(
        options: &NodeOptions,
        identity: Identity,
        meta: Arc<MetaGroup>,
        hosted: BTreeMap<ShardId, OpenGroup>,
        hosting: GroupHost,
        (open, heartbeat): (OpenGroups, Heartbeat),
    ) -> Result<Self, StartError> {
        let GroupHost { me, peers, dispatcher, environment, census, .. } = hosting.clone();

        // Build the router first: peers may send requests as soon as the services are registered.
        let exports = Exports::new(Arc::clone(&open), Arc::clone(&environment.storage), identity.shards);
        let parts = Components::new(options, &identity, &meta, exports);
        let router = Arc::new(parts.router(options, &meta, &hosting, &open).await?);
        let tasks = start_router_tasks(&router);
        let alerts = watch::Sender::new(options.alerts.clone());
        let relay = RelayService { options: alerts.subscribe(), notifier: Arc::clone(&environment.notifier) };
        dispatcher.open_services(parts.services(me, &identity, options, relay));

        let alert_args = parts.alerts(&identity, &meta, &hosting, &alerts, &router);
        let (reporter, leaderships) = (parts.reporter(&meta, &hosting, &open), parts.leaderships(&hosting, &open));
        let quorum_ticker = QuorumTicker::start(Arc::clone(&parts.quorums), Arc::clone(&meta), Arc::clone(&open));

        // The supervisor starts the shard actors, and the metadata actor notifies it of changes.
        open.store(Arc::new(hosted));
        let (left_sender, left) = watch::channel(false);
        let args = SupervisorArgs { leaderships, alerts: alert_args, left: left_sender };
        let (supervisor, supervisor_end) = SupervisorActor::spawn(args).await?;
        let (meta_actor, meta_end) = MetaActor::spawn(parts.meta(&meta, &hosting, &supervisor)).await?;
        dispatcher.open_actors(meta_actor.clone(), supervisor.clone());
        let changes = ChangeClient {
            meta: Arc::clone(&meta),
            actor: meta_actor.clone(),
            peers: Arc::clone(&peers),
            census: Arc::clone(&census),
            environment: environment.clone(),
        };

        // Founders register in any order, so the first of two similar names may be the wrong one.
        let checks_region = options.startup.checks_region && (options.identity.cluster.is_some() || meta.has_joined());
        let Components { inboxes, publisher, memory_cap, samples, attempts, jobs, quorums, .. } = parts;
        Ok(Self {
            me,
            signing_key: signing_key(&identity, meta.state().read(|state| state.history())),
            meta,
            open,
            meta_actor,
            supervisor,
            router,
            changes,
            reporter,
            view: publisher.view,
            tokens: publisher.tokens,
            catalog: publisher.catalog,
            token_key: TokenKey::new(&identity.secret),
            peers,
            dispatcher,
            left,
            failed: failure_of([supervisor_end, meta_end]),
            file_applied: AtomicBool::new(false),
            is_file_stale: AtomicBool::new(false),
            checks_region,
            has_recovered: AtomicBool::new(false),
            heartbeat,
            quorums,
            _quorum_ticker: quorum_ticker,
            router_tasks: tasks,
            own: NodeIdentity { cluster: Some(identity.cluster), ..options.identity },
            location: options.location.clone(),
            identity,
            memory_cap,
            census,
            inboxes,
            samples,
            budget_holds: parts.budget_holds,
            attempts,
            alerts,
            receiver_tests: ReceiverTests::default(),
            environment,
            jobs,
            exports: parts.exports,
            backup_permits: Arc::new(Semaphore::new(MAX_BACKUPS)),
        })
    }

    /// Decides whether to allow a request.
    ///
    /// # Errors
    /// Fails if the cost exceeds a limit's capacity, there are too many buckets or requests, or a shard has no leader.
    pub async fn acquire(&self, request: &Request<'_>) -> Result<Verdict, AcquireError> {
        self.router.acquire(request).await
    }

    /// Decides independent requests, and returns the results in request order.
    pub async fn acquire_many(&self, requests: &[Request<'_>]) -> Vec<Result<Verdict, AcquireError>> {
        self.router.acquire_many(requests).await
    }

    /// Returns the router, for callers that run the steps of a decision themselves.
    pub fn router(&self) -> &Router {
        &self.router
    }

    /// Returns the signed token with which the client settles a request's reservation.
    #[inline]
    pub fn reservation(&self, verdict: &Verdict, costs: Costs<'_>) -> String {
        self.sign(&verdict.reservation(self.environment.entropy.bits(), costs))
    }

    /// Settles a reservation once, refunding or charging the difference from `actuals`.
    ///
    /// Returns one result per unit, requests first. A unit that `actuals` omits is spent as reserved.
    ///
    /// # Errors
    /// Fails if the token is unknown, already settled or expired, or if a shard cannot commit.
    pub async fn settle(&self, token: &str, actuals: Costs<'_>) -> Result<Vec<Settled>, SettleReservationError> {
        let reservation = self.verify::<Reservation>(token).or_else(|| {
            let converted = tollgate_migration::convert_reservation(token, &self.signing_key)?;
            tollgate_raft::codec::decode(&converted).ok()
        });
        let reservation = reservation.ok_or(SettleReservationError::Unknown)?;

        // A separate task, so that a client disconnect cannot leave the reservation partly settled.
        let (router, spent) = (Arc::clone(&self.router), reservation.spent(actuals));
        let settling = tokio::spawn(async move { router.settle(&reservation, &spent).await });
        settling.await.unwrap_or(Err(SettleReservationError::Unavailable))
    }

    /// Restarts the lifetime of each permit of a reservation, and returns the time until the first one expires.
    ///
    /// # Errors
    /// Fails if the token is unknown, a permit has expired or been released, or a shard cannot commit.
    pub async fn renew(&self, token: &str) -> Result<Duration, RenewError> {
        self.router.renew(&self.verify(token).ok_or(RenewError::Unknown)?).await
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn routes(&self) -> &Routes {
        &self.reporter.routes
    }

    pub(crate) fn job_leaders(&self) -> &JobLeaders {
        &self.jobs
    }

    pub(crate) fn metadata(&self) -> &MetaGroup {
        &self.meta
    }

    pub(crate) fn exports(&self) -> &Arc<Exports> {
        &self.exports
    }

    pub(crate) fn backup_permits(&self) -> &Arc<Semaphore> {
        &self.backup_permits
    }

    /// Returns what has happened to the cluster since its creation.
    pub fn history(&self) -> History {
        self.meta.state().read(|state| state.history())
    }

    /// Returns this node's ID.
    pub fn number(&self) -> NodeId {
        self.me
    }

    /// Returns the metadata leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.meta.leader()
    }

    /// Returns the cluster's unique ID.
    pub fn cluster(&self) -> u128 {
        self.identity.cluster
    }

    /// Returns the limits in effect.
    #[inline]
    pub fn limits(&self) -> Arc<Limits> {
        self.router.limits()
    }

    /// Returns whether the node is ready: its disk works, every hosted shard has a leader, its replicas have caught up
    /// since the start, and the limits are loaded.
    pub fn is_ready(&self) -> bool {
        self.readiness().is_ok()
    }

    /// Like [`Node::is_ready`], but with the reason.
    ///
    /// # Errors
    /// Returns the first reason why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if matches!(self.storage_health(), StorageHealth::Failed { .. }) {
            return Err(NotReady::DiskFailed);
        }
        self.reporter.check_serving()?;
        if !self.has_recovered.load(Ordering::Relaxed) {
            self.reporter.check_recovered()?;
            self.has_recovered.store(true, Ordering::Relaxed);
        }
        if self.is_region_pending() {
            return Err(NotReady::RegionPending);
        }
        if self.router.charges().barrier.is_waiting() {
            return Err(NotReady::Charging);
        }
        if self.file_applied.load(Ordering::Relaxed) { Ok(()) } else { Err(NotReady::NotApplied) }
    }

    /// Returns whether the node holds a metadata lease. A node that is partitioned from the metadata group loses its
    /// lease, and follows each limit's `on_unavailable`.
    pub fn has_lease(&self) -> bool {
        self.reporter.has_lease()
    }

    /// Returns the status of each hosted shard.
    pub fn shard_status(&self) -> Vec<ShardStatus> {
        let shards = self.reporter.hosted_statuses().into_iter();
        shards.filter(|group| group.id < self.identity.shards).collect()
    }

    /// Returns the status of each hosted job group.
    pub fn job_status(&self) -> Vec<ShardStatus> {
        let groups = self.reporter.hosted_statuses().into_iter();
        groups.filter(|group| group.id >= self.identity.shards).collect()
    }

    /// Returns the shards that no reachable node leads, or whose local replica has stopped.
    pub fn unserved_shards(&self) -> Vec<ShardId> {
        (0..self.identity.shards).filter(|shard| !self.reporter.is_served(*shard)).collect()
    }

    /// Like [`Node::unserved_shards`], but counts the job groups.
    pub fn unserved_job_groups(&self) -> usize {
        (0..self.identity.job_groups).filter(|group| !self.reporter.is_served(self.identity.shards + group)).count()
    }

    /// Returns this node's view of the cluster.
    pub fn cluster_status(&self) -> ClusterStatus {
        self.reporter.cluster(self.is_ready())
    }

    /// Returns the nodes that should host a shard. They differ from its replicas during a move.
    pub fn placement_of(&self, shard: ShardId) -> BTreeSet<NodeId> {
        let view = self.view.load();
        view.placement.replicas(view.group_of(shard)).iter().copied().collect()
    }

    /// Returns the last applied log index of each hosted group, by group ID.
    pub fn applied_indexes(&self) -> BTreeMap<u32, u64> {
        let open = self.open.load();
        let groups = open.values().map(|group| (group.id().0, group.applied_index()));
        groups.chain([(self.meta.id().0, self.meta.applied_index())]).collect()
    }

    /// Hashes the state of each hosted group for which `is_wanted(group, log_index)` is true.
    ///
    /// This reads each state in full. Use it to compare replicas, not for monitoring.
    pub fn fingerprints(&self, is_wanted: impl FnMut(u32, u64) -> bool) -> Vec<Fingerprint> {
        self.reporter.fingerprints(is_wanted)
    }

    /// Verifies that the hosted job groups have correct counters and that every open message can run. Like
    /// [`Node::fingerprints`], this reads each state in full.
    ///
    /// # Errors
    /// Returns the first inconsistency.
    #[cfg(feature = "testing")]
    pub fn audit_jobs(&self) -> Result<(), String> {
        self.reporter.audit_jobs()
    }

    /// Returns whether the local replica of the metadata group is running.
    pub fn holds_limits(&self) -> bool {
        self.meta.is_running()
    }

    /// Returns the health of the disk.
    pub fn storage_health(&self) -> StorageHealth {
        self.environment.storage.health()
    }

    /// Returns the fill level of the fullest shard, bucket or peer queue. Bucket queues report their peak since the
    /// last call.
    pub fn fullest_queue(&self) -> QueueFill {
        let shards = self.inboxes.iter().flat_map(|inbox| inbox.fills());
        QueueFill::fullest(shards.chain(self.dispatcher.outboxes().fills()))
    }

    /// Returns the number of buckets in memory.
    pub fn buckets_held(&self) -> u64 {
        self.memory_cap.held()
    }

    /// Estimate of the bytes that count against `max_memory`.
    pub fn bucket_bytes(&self) -> u64 {
        self.memory_cap.bytes()
    }

    /// Returns whether the node has reached `max_buckets` or `max_memory`. Stays true until an eighth is free again.
    pub fn is_full(&self) -> bool {
        self.memory_cap.is_full() || self.census.fill().is_full
    }
}

/// Starts the router's background tasks, which end when they are dropped.
fn start_router_tasks(router: &Arc<Router>) -> (ChargeTask, ReleaseTask, PrefetchTask) {
    (ChargeTask::start(router.charges()), ReleaseTask::start(router.refunds()), router.start_prefetching())
}

/// Returns the key of reservations and other signed values. A recovered cluster keeps its predecessor's secret for the
/// sake of API tokens, but must not refund reservations that it may never have charged.
fn signing_key(identity: &Identity, history: History) -> [u8; 32] {
    match history.predecessor.filter(|_| !Planted::OldReservationsHonoured.is_made()) {
        Some(_) => blake3::keyed_hash(&identity.secret, &identity.cluster.to_le_bytes()).into(),
        None => identity.secret,
    }
}

/// Returns a flag that is set when any of these actors exits.
fn failure_of<const N: usize>(ends: [JoinHandle<()>; N]) -> watch::Receiver<bool> {
    let (sender, failed) = watch::channel(false);
    tokio::spawn(async move {
        // Any exit counts, clean or not.
        drop(select_all(ends).await);
        sender.send_replace(true);

        // Keep the sender alive, or receivers would mistake the end of this task for the end of the node.
        sender.closed().await;
    });
    failed
}

async fn wait_for_leader(what: &'static str, holds: impl Fn() -> bool) -> Result<(), StartError> {
    let deadline = Instant::now() + START_DEADLINE;
    while !holds() {
        if Instant::now() > deadline {
            return Err(StartError::NoLeader(what));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
