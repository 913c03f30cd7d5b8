//! A node: its groups, its actors, and what can be asked of it.

mod alerts;
mod buckets;
mod definitions;
mod ending;
mod first_file;
mod guard;
mod joining;
mod membership;
mod providers;
mod quorums;
mod slices;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use futures::future::select_all;
use ractor::ActorRef;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tollgate_alerts::AlertOptions;
use tollgate_auth::{TokenKey, Tokens};
use tollgate_limiter::{Budget, Costs, Limits, ShardId};
use tollgate_llm::Catalog;
use tollgate_metadata::state::Identity;
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::{KeptGroup, MetaGroup, OpenGroups};
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::queue_fill::QueueFill;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::quorum_watch::{QuorumTicker, QuorumWatch};
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::NodeId;
use tollgate_router::charging::Charging;
use tollgate_router::renewer::RenewError;
use tollgate_router::request::Request;
use tollgate_router::reservation::Reservation;
use tollgate_router::returning::Returning;
use tollgate_router::router::Router;
use tollgate_router::settler::{SettleReservationError, Settled};
use tollgate_router::verdict::{AcquireError, Verdict};
use tollgate_storage::StorageHealth;

pub use definitions::Definitions;
pub use slices::Slice;

use crate::alerts::attempts::Attempts;
use crate::alerts::receiver_tests::ReceiverTests;
use crate::alerts::samples::Samples;
use crate::jobs::leader::JobLeaders;
use crate::meta::actor::MetaActor;
use crate::meta::msg::MetaMsg;
use crate::node::changes::ChangeClient;
use crate::node::components::Components;
use crate::node::dispatcher::RpcDispatcher;
use crate::node::heartbeat::Heartbeat;
use crate::node::hosting::GroupHost;
use crate::node::identity::NodeIdentity;
use crate::node::msg::SupervisorMsg;
use crate::node::options::{Bootstrap, START_DEADLINE};
use crate::node::report::Reporter;
use crate::node::status::{ClusterStatus, Fingerprint, ShardStatus};
use crate::node::supervisor::{SupervisorActor, SupervisorArgs};
use crate::node::{bootstrap, hosting};
use crate::{Link, NodeOptions, NotReady, StartError};

/// The pause between two looks at whether something has come about.
const PAUSE: Duration = Duration::from_millis(2);

/// A running node.
pub struct Node {
    me: NodeId,
    meta: Arc<MetaGroup>,
    open: OpenGroups,
    meta_actor: ActorRef<MetaMsg>,
    supervisor: ActorRef<SupervisorMsg>,
    router: Arc<Router>,
    changes: ChangeClient,
    reporter: Reporter,
    view: Arc<ArcSwap<View>>,
    tokens: Arc<ArcSwap<Tokens>>,
    catalog: Arc<ArcSwap<Catalog>>,
    token_key: TokenKey,
    peers: Arc<Peers>,
    dispatcher: Arc<RpcDispatcher>,
    left: watch::Receiver<bool>,
    failed: watch::Receiver<bool>,
    file_applied: AtomicBool,
    heartbeat: Heartbeat,
    quorums: Arc<QuorumWatch>,
    _quorum_ticker: QuorumTicker,
    _charging: Charging,
    _returning: Returning,
    own: NodeIdentity,
    identity: Identity,
    budget: Budget,
    census: Arc<Census>,
    inboxes: Arc<[Arc<Inbox>]>,
    samples: Arc<Samples>,
    attempts: Attempts,
    alerts: watch::Sender<AlertOptions>,
    receiver_tests: ReceiverTests,
    environment: Environment,
    jobs: Arc<JobLeaders>,
}

impl Node {
    /// Starts a node on what its storage holds; returns when it takes part in its cluster. One that is alone answers then; one of
    /// several waits for as many others as make a quorum, and answers when [`Node::is_ready`].
    ///
    /// # Errors
    /// Data that cannot be read, settings that do not fit the data or the other nodes, a disk that takes no writes.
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
                outdated = census.outdated() => Err(census.mark(outdated).await.into()),
                started = Box::pin(Self::start_groups(options, hosting)) => started,
            }
        })
    }

    async fn start_groups(options: NodeOptions, hosting: GroupHost) -> Result<Arc<Self>, StartError> {
        let open = Arc::default();
        let meta = bootstrap::open_meta(&options, &hosting).await?;
        let heartbeat = Heartbeat::start(Arc::clone(&meta), Arc::clone(&open), &hosting);
        let identity = bootstrap::take_part(&options, &meta, &hosting).await?;
        tracing::info!(node = hosting.me, shards = identity.shards, "takes part in its cluster");
        let hosted = hosting::open_groups(&options, &identity, &meta, &hosting).await?;
        let node = Arc::new(Self::with_actors(&options, identity, meta, hosted, hosting, (open, heartbeat)).await?);
        let forming_alone = options.forming == Bootstrap::Alone && node.view.load().nodes.len() == 1;
        if forming_alone {
            until("every shard", || node.reporter.serves().is_ok()).await?;
            node.apply_file(options.limits).await?;
        } else {
            tokio::spawn(first_file::apply(Arc::downgrade(&node), options.limits));
        }

        Ok(node)
    }

    async fn with_actors(
        options: &NodeOptions,
        identity: Identity,
        meta: Arc<MetaGroup>,
        hosted: BTreeMap<ShardId, KeptGroup>,
        hosting: GroupHost,
        (open, heartbeat): (OpenGroups, Heartbeat),
    ) -> Result<Self, StartError> {
        let GroupHost { me, peers, dispatcher, environment, census, .. } = hosting.clone();

        // The router comes first: other nodes may ask as soon as the services are open.
        let parts = Components::new(options, &identity, &meta);
        let router = Arc::new(parts.router(options, &meta, &hosting, &open).await?);
        let charging = Charging::start(router.charges());
        let returning = Returning::start(router.refunds());
        dispatcher.open_services(parts.services(me));

        let alerts = watch::Sender::new(options.alerts.clone());
        let alert_args = parts.alerts(&identity, &meta, &hosting, &alerts);
        let reporter = parts.reporter(&meta, &hosting, &open);
        let leaderships = parts.leaderships(&hosting, &open);
        let quorums = Arc::clone(&parts.quorums);
        let quorum_ticker = QuorumTicker::start(Arc::clone(&quorums), Arc::clone(&meta), Arc::clone(&open));

        // The supervisor starts the actors of the shards, and meta tells it of changes.
        open.store(Arc::new(hosted));
        let (left_sender, left) = watch::channel(false);
        let args = SupervisorArgs { leaderships, quorums, alerts: alert_args, left: left_sender };
        let (supervisor, supervisor_end) = SupervisorActor::spawn(args).await?;
        let (meta_actor, meta_end) = MetaActor::spawn(parts.meta(&meta, &hosting, &supervisor)).await?;
        dispatcher.open_actors(meta_actor.clone(), supervisor.clone());
        let changes = ChangeClient {
            meta: Arc::clone(&meta),
            actor: meta_actor.clone(),
            peers: Arc::clone(&peers),
            environment: environment.clone(),
        };

        let Components { inboxes, publisher, budget, samples, attempts, jobs, quorums, .. } = parts;
        Ok(Self {
            me,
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
            heartbeat,
            quorums,
            _quorum_ticker: quorum_ticker,
            _charging: charging,
            _returning: returning,
            own: NodeIdentity { cluster: Some(identity.cluster), ..options.identity },
            identity,
            budget,
            census,
            inboxes,
            samples,
            attempts,
            alerts,
            receiver_tests: ReceiverTests::default(),
            environment,
            jobs,
        })
    }

    /// Decides a request.
    ///
    /// # Errors
    /// A cost that never fits, too many buckets or requests, a shard without a leader.
    pub async fn acquire(&self, request: &Request<'_>) -> Result<Verdict, AcquireError> {
        self.router.acquire(request).await
    }

    /// Decides requests that are independent of each other, and answers in their order.
    pub async fn acquire_many(&self, requests: &[Request<'_>]) -> Vec<Result<Verdict, AcquireError>> {
        self.router.acquire_many(requests).await
    }

    /// The router, for callers that take the steps of a decision themselves.
    pub fn router(&self) -> &Router {
        &self.router
    }

    /// The token by which what a request of these costs took can be settled.
    #[inline]
    pub fn reservation(&self, verdict: &Verdict, costs: Costs<'_>) -> String {
        self.sign(&verdict.reservation(self.environment.entropy.bits(), costs))
    }

    /// Gives back or charges the difference between what was reserved and `actuals`, once; tells of each unit, requests first. Of units that
    /// `actuals` does not name, all that was reserved is spent.
    ///
    /// # Errors
    /// A token that this cluster never gave, that was settled before or has expired, or a shard that cannot commit.
    pub async fn settle(&self, token: &str, actuals: Costs<'_>) -> Result<Vec<Settled>, SettleReservationError> {
        let reservation = self.verify::<Reservation>(token).or_else(|| {
            let converted = tollgate_migration::convert_reservation(token, &self.identity.secret)?;
            tollgate_raft::codec::decode(&converted).ok()
        });
        let reservation = reservation.ok_or(SettleReservationError::Unknown)?;

        // In a task of its own: a client that departs leaves no part unsettled.
        let (router, spent) = (Arc::clone(&self.router), reservation.spent(actuals));
        let settling = tokio::spawn(async move { router.settle(&reservation, &spent).await });
        settling.await.unwrap_or(Err(SettleReservationError::Unavailable))
    }

    /// Restarts the lifetime of each permit of a reservation, and returns the time until the first one expires.
    ///
    /// # Errors
    /// An unknown token, a permit that is no longer held, or a shard that cannot commit.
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

    /// Its number.
    pub fn number(&self) -> NodeId {
        self.me
    }

    /// Leader of group 0, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.meta.leader()
    }

    /// Tells its cluster from all others.
    pub fn cluster(&self) -> u128 {
        self.identity.cluster
    }

    /// The limits that hold.
    #[inline]
    pub fn limits(&self) -> Arc<Limits> {
        self.router.limits()
    }

    /// True if the node answers by its cluster's limits: its disk has not failed, every shard that it keeps has a leader, and the
    /// limits are loaded.
    pub fn is_ready(&self) -> bool {
        self.readiness().is_ok()
    }

    /// Like [`Node::is_ready`], with the reason.
    ///
    /// # Errors
    /// The first reason why it is not.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if matches!(self.storage_health(), StorageHealth::Failed { .. }) {
            return Err(NotReady::DiskFailed);
        }
        self.reporter.serves()?;
        if self.router.charges().recovery.is_waiting() {
            return Err(NotReady::Charging);
        }
        if self.file_applied.load(Ordering::Relaxed) { Ok(()) } else { Err(NotReady::NotApplied) }
    }

    /// True if the node may count by the limits that it has. One that is cut off from group 0 may not, and answers as each limit's
    /// `on_unavailable` says.
    pub fn has_lease(&self) -> bool {
        self.reporter.has_lease()
    }

    /// State of each shard that is kept here.
    pub fn shard_status(&self) -> Vec<ShardStatus> {
        let shards = self.reporter.kept_groups().into_iter();
        shards.filter(|group| group.id < self.identity.shards).collect()
    }

    /// Groups of jobs that are kept here.
    pub fn job_status(&self) -> Vec<ShardStatus> {
        let groups = self.reporter.kept_groups().into_iter();
        groups.filter(|group| group.id >= self.identity.shards).collect()
    }

    /// State of the cluster, as far as this node knows.
    pub fn cluster_status(&self) -> ClusterStatus {
        self.reporter.cluster(self.is_ready())
    }

    /// Fingerprints of the states of the groups that are kept here, of those groups and positions in their logs that are
    /// wanted. Reads all of each state: to compare replicas, not to watch them.
    pub fn fingerprints(&self, is_wanted: impl FnMut(u32, u64) -> bool) -> Vec<Fingerprint> {
        self.reporter.fingerprints(is_wanted)
    }

    /// Checks the groups of jobs that are kept here: that numbers are what they count, and that every open message can be run. Reads all of each
    /// state, as [`Node::fingerprints`] does.
    ///
    /// # Errors
    /// The first contradiction.
    pub fn audit_jobs(&self) -> Result<(), String> {
        self.reporter.audit_jobs()
    }

    /// True if group 0, which holds the limits, runs.
    pub fn holds_limits(&self) -> bool {
        self.meta.is_running()
    }

    /// State of the disk.
    pub fn storage_health(&self) -> StorageHealth {
        self.environment.storage.health()
    }

    /// Fill level of the fullest of the node's queues of requests: those of its shards, at a bucket, and to other nodes. Of waits at buckets
    /// it tells since it was called last.
    pub fn fullest_queue(&self) -> QueueFill {
        let shards = self.inboxes.iter().flat_map(|inbox| inbox.fills());
        QueueFill::fullest(shards.chain(self.dispatcher.outboxes().fills()))
    }

    /// Buckets held now.
    pub fn buckets_held(&self) -> u64 {
        self.budget.held()
    }

    /// Estimate of the bytes that count against `max_memory`.
    pub fn bucket_bytes(&self) -> u64 {
        self.budget.bytes()
    }

    /// True from when `max_buckets` or `max_memory` is reached until an eighth is free again.
    pub fn is_full(&self) -> bool {
        self.budget.is_full() || self.census.fill().is_full
    }
}

/// Turns to `true` when the first of these actors ends.
fn failure_of<const N: usize>(ends: [JoinHandle<()>; N]) -> watch::Receiver<bool> {
    let (sender, failed) = watch::channel(false);
    tokio::spawn(async move {
        // However it ended.
        drop(select_all(ends).await);
        sender.send_replace(true);

        // Kept until nobody listens, who otherwise would take the end of this task for that of the node.
        sender.closed().await;
    });
    failed
}

async fn until(what: &'static str, holds: impl Fn() -> bool) -> Result<(), StartError> {
    let late = Instant::now() + START_DEADLINE;
    while !holds() {
        if Instant::now() > late {
            return Err(StartError::NoLeader(what));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
