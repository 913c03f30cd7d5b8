//! The public handle of a running node, and its decisions.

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
mod limit_admin;
mod lists;
mod membership;
mod pause;
mod providers;
mod quorums;
mod redundancy;
mod region_check;
mod registration;
mod slices;
mod starting;
mod status;
mod tokens;
mod upgrade;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::ActorRef;
use tokio::sync::{Semaphore, oneshot, watch};
use tollgate_alerts::AlertOptions;
use tollgate_auth::{TokenKey, Tokens};
use tollgate_limiter::{Budget, Costs, Limits};
use tollgate_llm::Catalog;
use tollgate_metadata::history::History;
use tollgate_metadata::location::Location;
use tollgate_metadata::state::Identity;
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::{MetaGroup, OpenGroups};
use tollgate_peers::messaging::client::Peers;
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

pub use alerts::Alerts;
pub use buckets::{BucketReading, Buckets};
pub use corrections::{BudgetUsage, CorrectionError};
pub use definitions::Definitions;
pub use guard::Guards;
pub use limit_admin::LimitAdmin;
pub use membership::Membership;
pub use providers::Providers;
pub use slices::Slice;
pub use tokens::TokenAdmin;

use crate::alerts::attempts::Attempts;
use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::samples::Samples;
use crate::alerts::test_messages::ReceiverTests;
use crate::alerts::warnings::WarningQueue;
use crate::backup::attempts::BackupAttempt;
use crate::backup::exports::Exports;
use crate::jobs::leader::JobLeaders;
use crate::metadata::msg::MetaMsg;
use crate::meter::{Meter, RecordedUnits};
use crate::node::change_client::ChangeClient;
use crate::node::dispatcher::RpcDispatcher;
use crate::node::file_status::FileStatus;
use crate::node::heartbeat::Heartbeat;
use crate::node::identity::NodeIdentity;
use crate::node::status_reporter::StatusReporter;
use crate::node::supervisor_msg::SupervisorMsg;

/// Polling interval during startup and shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How often, and how far apart, a settlement of recorded units is repeated until its outcome is known.
const OUTCOME_ATTEMPTS: u32 = 10;
const OUTCOME_INTERVAL: Duration = Duration::from_secs(1);

/// A running node.
///
/// Its own methods start and stop it, decide requests and report its status. Each other subject has a narrow handle:
/// [`LimitAdmin`], [`Buckets`], [`Membership`], [`TokenAdmin`], [`Providers`], [`Alerts`], [`Guards`] and
/// [`Jobs`](crate::Jobs).
pub struct Node {
    me: NodeId,
    meta: Arc<MetaGroup>,
    open: OpenGroups,
    meta_actor: ActorRef<MetaMsg>,
    supervisor: ActorRef<SupervisorMsg>,
    router: Arc<Router>,
    pub(crate) changes: ChangeClient,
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
    file: FileStatus,
    /// True once [`Node::is_finalized`] has been true.
    was_finalized: AtomicBool,
    /// See [`Startup::checks_region`](crate::Startup::checks_region).
    checks_region: bool,
    runs_scripts: bool,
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
    meter: Arc<Meter>,
    warning_queue: Arc<OnceLock<Weak<dyn WarningQueue>>>,
    attempts: Attempts,
    alerts: watch::Sender<AlertOptions>,
    receiver_tests: ReceiverTests,
    environment: Environment,
    jobs: Arc<JobLeaders>,
    exports: Arc<Exports>,
    backup_permits: Arc<Semaphore>,
    backup_attempt: parking_lot::Mutex<Option<BackupAttempt>>,
    /// See [`Startup::config_outline`](crate::Startup::config_outline).
    pub(crate) config_outline: watch::Receiver<Vec<u8>>,
}

impl Node {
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

    /// Like [`Node::reservation`], for a verdict that the [meter](Node::meter) has counted.
    pub fn recorded_reservation(&self, verdict: &Verdict, request: &Request<'_>) -> String {
        let recorded = self.meter.recorded(request, verdict);
        if recorded.is_empty() {
            return self.reservation(verdict, request.costs);
        }
        self.sign(&(verdict.reservation(self.environment.entropy.bits(), request.costs), recorded))
    }

    fn read_reservation(&self, token: &str) -> Option<(Reservation, RecordedUnits)> {
        self.verify(token).map(|reservation| (reservation, RecordedUnits::default())).or_else(|| self.verify(token))
    }

    /// Returns the meter, which counts decisions for `record` and `warn_at`.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Settles a reservation once, refunding or charging the difference from `actuals`.
    ///
    /// Returns one result per unit, requests first. A unit that `actuals` omits is spent as reserved.
    ///
    /// # Errors
    /// Fails if the token is unknown, already settled or expired, or if a shard cannot commit.
    pub async fn settle(&self, token: &str, actuals: Costs<'_>) -> Result<Vec<Settled>, SettleReservationError> {
        let reservation = self.read_reservation(token).or_else(|| {
            let converted = tollgate_migration::convert_reservation(token, &self.signing_key)?;
            tollgate_raft::codec::decode(&converted).ok().zip(Some(RecordedUnits::default()))
        });
        let (reservation, recorded) = reservation.ok_or(SettleReservationError::Unknown)?;

        // A separate task, so that a client disconnect cannot leave the reservation partly settled.
        let (router, spent) = (Arc::clone(&self.router), reservation.spent(actuals));
        let request = (!recorded.is_empty()).then(|| self.environment.entropy.bits());
        let (meter, settled_units, (reply, settling)) =
            (Arc::clone(&self.meter), recorded.settle(actuals), oneshot::channel());
        tokio::spawn(async move {
            let mut settled = router.settle(&reservation, &spent, request).await;
            drop(reply.send(settled.clone()));

            // The settlement may have committed. The client's retry would then be rejected, and correct nothing.
            for _ in 0..OUTCOME_ATTEMPTS {
                if request.is_some() && settled == Err(SettleReservationError::Unavailable) {
                    tokio::time::sleep(OUTCOME_INTERVAL).await;
                    settled = router.settle(&reservation, &spent, request).await;
                }
            }
            if settled.is_ok() {
                meter.add_settlement(settled_units);
            }
        });
        settling.await.unwrap_or(Err(SettleReservationError::Unavailable))
    }

    /// Restarts the lifetime of each permit of a reservation, and returns the time until the first one expires.
    ///
    /// # Errors
    /// Fails if the token is unknown, a permit has expired or been released, or a shard cannot commit.
    pub async fn renew(&self, token: &str) -> Result<Duration, RenewError> {
        self.router.renew(&self.read_reservation(token).ok_or(RenewError::Unknown)?.0).await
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

    pub(crate) fn backup_attempt(&self) -> &parking_lot::Mutex<Option<BackupAttempt>> {
        &self.backup_attempt
    }

    /// Returns what has happened to the cluster since its creation.
    pub fn history(&self) -> History {
        self.meta.state().read(|state| state.history())
    }

    /// Returns whether the node was started with an interpreter for scripts.
    pub fn runs_scripts(&self) -> bool {
        self.runs_scripts
    }

    /// Returns this node's ID.
    pub fn number(&self) -> NodeId {
        self.me
    }

    /// Returns the metadata leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.meta.leader()
    }

    /// Returns the ID by which peers recognize each other. Clusters with the same founders share it.
    pub fn cluster(&self) -> u128 {
        self.identity.cluster
    }

    /// Returns an ID that no other founding, recovery or restore shares.
    pub fn founding_id(&self) -> u128 {
        self.identity.founding_id()
    }

    /// Returns how the cluster began.
    pub fn origin(&self) -> Option<crate::Origin> {
        self.meta.state().read(|state| crate::Origin::of(state))
    }

    /// Returns the ID under which the cluster appears in Redis, alerts and audit files.
    pub fn public_id(&self) -> u128 {
        self.identity.public_id()
    }

    /// Returns the limits in effect.
    #[inline]
    pub fn limits(&self) -> Arc<Limits> {
        self.router.limits()
    }
}
