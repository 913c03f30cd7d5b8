//! Builds the components that a node's actors and router share.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use ractor::ActorRef;
use tokio::sync::watch;
use tollgate_alerts::AlertOptions;
use tollgate_bucket_actor::{BucketSettings, ShardSlot};
use tollgate_limiter::{Budget, GroupLoad, LeaderOptions, Limits};
use tollgate_metadata::state::Identity;
use tollgate_metadata::view::View;
use tollgate_peers::groups::{MetaGroup, OpenGroups};
use tollgate_peers::lease::Lease;
use tollgate_peers::messaging::routes::Routes;
use tollgate_peers::quorum_watch::QuorumWatch;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::span::nanos;
use tollgate_raft::{GroupStartError, NodeId};
use tollgate_router::locality::Locality;
use tollgate_router::outage::local_fallback::LocalFallback;
use tollgate_router::outage::local_fallback::journal::Journal;
use tollgate_router::refunds::release_queue::ReleaseQueue;
use tollgate_router::router::{Router, RouterArgs};
use tollgate_router::slices::table::NodeSlices;
use tollgate_storage::GroupId;

use crate::alerts::actor::AlertArgs;
use crate::alerts::attempts::Attempts;
use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::relay::RelayService;
use crate::alerts::samples::Samples;
use crate::alerts::warnings::WarningQueue;
use crate::backup::exports::Exports;
use crate::jobs::leader::JobLeaders;
use crate::metadata::actor::{MetaArgs, MetadataPublisher};
use crate::meter::Meter;
use crate::node::dispatcher::LocalServices;
use crate::node::fixed_settings::FixedSettings;
use crate::node::hosting::GroupHost;
use crate::node::layout::Layout;
use crate::node::leader_actor::LeadershipArgs;
use crate::node::options::NodeOptions;
use crate::node::status_reporter::StatusReporter;
use crate::node::supervisor_msg::SupervisorMsg;

/// Shared dependencies of a node's actors and its router.
pub(crate) struct Components {
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    slots: Arc<[Arc<ShardSlot>]>,
    slices: Arc<NodeSlices>,
    layout: Layout,
    pub(crate) routes: Arc<Routes>,
    pub(crate) quorums: Arc<QuorumWatch>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) publisher: MetadataPublisher,
    pub(crate) settings: BucketSettings,
    pub(crate) memory_cap: Budget,
    pub(crate) samples: Arc<Samples>,
    pub(crate) budget_holds: Arc<BudgetHolds>,
    pub(crate) warning_queue: Arc<OnceLock<Weak<dyn WarningQueue>>>,
    pub(crate) attempts: Attempts,
    pub(crate) release_queue: Arc<ReleaseQueue>,
    /// The job groups that this node leads.
    pub(crate) jobs: Arc<JobLeaders>,
    pub(crate) exports: Arc<Exports>,
}

impl Components {
    pub(crate) fn new(options: &NodeOptions, identity: &Identity, meta: &MetaGroup, exports: Exports) -> Self {
        let limits = Arc::new(Limits::default());
        let view = Arc::new(ArcSwap::from_pointee(meta.state().read(|state| View::of(state))));

        // Wait at least until a partitioned leader's horizon has passed: the remaining capacity does not account for
        // it.
        let timeout = options.quorum_timeout.max(options.horizon_lead);
        let groups = identity.shards + identity.job_groups;
        let routes = Arc::new(Routes::new(groups));
        let quorums = QuorumWatch::new(groups, timeout, Arc::clone(&view), Arc::clone(&routes));
        let memory_cap = Budget::with_bytes(options.max_buckets, options.max_memory);
        let leader = LeaderOptions {
            horizon_lead_ns: nanos(options.horizon_lead),
            commit_ns: nanos(Duration::from_millis(1)),
            budget: memory_cap.clone(),
        };

        let router_limits = Arc::new(ArcSwap::new(Arc::clone(&limits)));
        Self {
            inboxes: (0..identity.shards).map(|_| Arc::default()).collect(),
            slots: (0..identity.shards).map(|_| Arc::default()).collect(),
            routes,
            layout: Layout::new(identity, meta.state().read(|state| state.sharing())),
            quorums: Arc::new(quorums),
            lease: Arc::default(),
            slices: Arc::default(),
            publisher: MetadataPublisher {
                shards: watch::Sender::new(limits),
                router: Arc::clone(&router_limits),
                denials: Arc::default(),
                changes: Arc::default(),
                locality: Arc::new(Locality::new(options.location.region.clone())),
                view,
                tokens: Arc::default(),
                catalog: Arc::default(),
            },
            settings: BucketSettings {
                leader,
                group_load: GroupLoad::default(),
                nodes: Arc::new(AtomicU64::new(1)),
                scripts: options.scripts.clone(),
            },
            memory_cap,
            samples: Arc::default(),
            budget_holds: Arc::new(BudgetHolds::new(
                options.location.region.clone().unwrap_or_default(),
                router_limits,
            )),
            warning_queue: Arc::default(),
            attempts: Attempts::default(),
            release_queue: Arc::default(),
            jobs: Arc::default(),
            exports: Arc::new(exports),
        }
    }

    /// Builds the reporter of node and cluster status.
    pub(crate) fn reporter(&self, meta: &Arc<MetaGroup>, hosting: &GroupHost, open: &OpenGroups) -> StatusReporter {
        StatusReporter {
            meta: Arc::clone(meta),
            open: Arc::clone(open),
            routes: Arc::clone(&self.routes),
            peers: Arc::clone(&hosting.peers),
            lease: Arc::clone(&self.lease),
            clock: Arc::clone(&hosting.environment.clock),
        }
    }

    /// Dependencies of the actors of locally led groups.
    pub(crate) fn leaderships(&self, hosting: &GroupHost, open: &OpenGroups) -> LeadershipArgs {
        LeadershipArgs {
            hosting: hosting.clone(),
            layout: self.layout.clone(),
            open: Arc::clone(open),
            inboxes: Arc::clone(&self.inboxes),
            slots: Arc::clone(&self.slots),
            limits: self.publisher.shards.subscribe(),
            settings: self.settings.clone(),
            lease: Arc::clone(&self.lease),
            routes: Arc::clone(&self.routes),
            quorums: Arc::clone(&self.quorums),
            view: Arc::clone(&self.publisher.view),
            jobs: Arc::clone(&self.jobs),
        }
    }

    /// Dependencies of the alert actor.
    pub(crate) fn alerts(
        &self,
        identity: &Identity,
        meta: &Arc<MetaGroup>,
        hosting: &GroupHost,
        options: &watch::Sender<AlertOptions>,
        router: &Arc<Router>,
    ) -> AlertArgs {
        AlertArgs {
            me: hosting.me,
            cluster: identity.public_id(),
            group: Arc::clone(meta),
            peers: Arc::clone(&hosting.peers),
            view: Arc::clone(&self.publisher.view),
            samples: Arc::clone(&self.samples),
            attempts: self.attempts.clone(),
            router: Arc::clone(router),
            budget_holds: Arc::clone(&self.budget_holds),
            meter: Arc::new(Meter::new(Arc::clone(router), Arc::clone(&hosting.environment.clock))),
            warning_queue: Arc::clone(&self.warning_queue),
            options: options.subscribe(),
            census: Arc::clone(&hosting.census),
            environment: hosting.environment.clone(),
        }
    }

    /// Dependencies of the meta actor.
    pub(crate) fn meta(
        &self,
        meta: &Arc<MetaGroup>,
        hosting: &GroupHost,
        supervisor: &ActorRef<SupervisorMsg>,
    ) -> MetaArgs {
        MetaArgs {
            me: hosting.me,
            group: Arc::clone(meta),
            peers: Arc::clone(&hosting.peers),
            supervisor: supervisor.clone(),
            publisher: self.publisher.clone(),
            lease: Arc::clone(&self.lease),
            routes: Arc::clone(&self.routes),
            attempts: self.attempts.clone(),
            environment: hosting.environment.clone(),
        }
    }

    /// Services for other nodes.
    pub(crate) fn services(
        &self,
        me: NodeId,
        identity: &Identity,
        options: &NodeOptions,
        relay: RelayService,
    ) -> LocalServices {
        LocalServices {
            cluster_name: options.startup.cluster_name.subscribe(),
            fixed_settings: FixedSettings::of(identity),
            relay,
            me,
            view: Arc::clone(&self.publisher.view),
            inboxes: Arc::clone(&self.inboxes),
            routes: Arc::clone(&self.routes),
            quorums: Arc::clone(&self.quorums),
            denials: Arc::clone(&self.publisher.denials),
            slices: Arc::clone(&self.slices),
            samples: Arc::clone(&self.samples),
            budget_holds: Arc::clone(&self.budget_holds),
            release_queue: Arc::clone(&self.release_queue),
            jobs: Arc::clone(&self.jobs),
            exports: Arc::clone(&self.exports),
        }
    }

    pub(crate) async fn router(
        &self,
        options: &NodeOptions,
        meta: &MetaGroup,
        hosting: &GroupHost,
        open: &OpenGroups,
    ) -> Result<Router, GroupStartError> {
        let opened = Journal::open(Arc::clone(&hosting.environment.storage)).await;
        let (journal, records) = opened.map_err(|source| GroupStartError::Storage { group: GroupId(0), source })?;
        let local_fallback = LocalFallback::new(Arc::clone(&hosting.environment.clock), self.settings.leader.clone());
        meta.state().read(|state| local_fallback.restore(state.limits(), records));

        Ok(Router::new(RouterArgs {
            limit_changes: Arc::clone(&self.publisher.changes),
            me: hosting.me,
            incarnation: hosting.peers.incarnation(),
            limits: Arc::clone(&self.publisher.router),
            slots: Arc::clone(&self.slots),
            inboxes: Arc::clone(&self.inboxes),
            routes: Arc::clone(&self.routes),
            quorums: Arc::clone(&self.quorums),
            open: Arc::clone(open),
            peers: Arc::clone(&hosting.peers),
            outboxes: Arc::clone(hosting.dispatcher.outboxes()),
            lease: Arc::clone(&self.lease),
            denials: Arc::clone(&self.publisher.denials),
            slices: Arc::clone(&self.slices),
            locality: Arc::clone(&self.publisher.locality),
            local_fallback,
            journal,
            max_memory: options.max_memory,
            release_queue: Arc::clone(&self.release_queue),
            nodes: Arc::clone(&self.settings.nodes),
            census: Arc::clone(&hosting.census),
            environment: hosting.environment.clone(),
        }))
    }
}
