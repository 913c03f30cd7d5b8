//! Starts a node: opens its groups, builds its components and spawns its actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::{BoxFuture, select_all};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tollgate_auth::TokenKey;
use tollgate_limiter::{Planted, ShardId};
use tollgate_metadata::history::History;
use tollgate_metadata::state::Identity;
use tollgate_peers::environment::Environment;
use tollgate_peers::groups::{MetaGroup, OpenGroup, OpenGroups};
use tollgate_peers::quorum_watch::QuorumTicker;
use tollgate_router::outage::charges::ChargeTask;
use tollgate_router::refunds::release_task::ReleaseTask;
use tollgate_router::router::Router;
use tollgate_router::slices::prefetcher::PrefetchTask;

use super::{Node, POLL_INTERVAL, first_file};
use crate::alerts::relay::RelayService;
use crate::alerts::test_messages::ReceiverTests;
use crate::backup::exports::{Exports, MAX_BACKUPS};
use crate::metadata::actor::MetaActor;
use crate::node::change_client::ChangeClient;
use crate::node::components::Components;
use crate::node::file_status::FileStatus;
use crate::node::heartbeat::Heartbeat;
use crate::node::hosting::GroupHost;
use crate::node::identity::NodeIdentity;
use crate::node::options::Bootstrap;
use crate::node::start_error::START_DEADLINE;
use crate::node::supervisor::{SupervisorActor, SupervisorArgs};
use crate::node::{bootstrap, hosting};
use crate::{Link, NodeOptions, StartError};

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
                too_old = census.outnumbered() => Err(too_old.into()),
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
        node.warning_queue.get_or_init(|| Arc::downgrade(&node) as _);
        if options.identity.cluster.is_none() && node.meta.has_joined() {
            node.measure_round_trips().await;
        }
        let forming_alone = options.forming == Bootstrap::Alone && node.view.load().nodes.len() == 1;
        if forming_alone {
            wait_for_leader("every shard", || node.reporter.check_serving().is_ok()).await?;
            node.try_finalize().await;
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
        tokio::spawn(Self::finalize_when_possible(Arc::downgrade(&node)));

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
        let meter = Arc::clone(&alert_args.meter);
        let (reporter, leaderships) = (parts.reporter(&meta, &hosting, &open), parts.leaderships(&hosting, &open));
        let quorum_ticker = QuorumTicker::start(Arc::clone(&parts.quorums), Arc::clone(&meta), Arc::clone(&open));

        // The supervisor starts the shard actors, and the metadata actor notifies it of changes.
        open.store(Arc::new(hosted));
        let (left_sender, left) = watch::channel(false);
        let args = SupervisorArgs { leaderships, alerts: alert_args, left: left_sender };
        let (supervisor, supervisor_end) = SupervisorActor::spawn(args).await?;
        let (meta_actor, meta_end) = MetaActor::spawn(parts.meta(&meta, &hosting, &supervisor)).await?;
        dispatcher.open_actors(meta_actor.clone(), supervisor.clone());
        let changes = ChangeClient::new(Arc::clone(&meta), meta_actor.clone(), &hosting);

        let Components { inboxes, publisher, memory_cap, samples, attempts, jobs, quorums, .. } = parts;
        Ok(Self {
            me,
            // Founders register in any order, so the first of two similar names may be the wrong one.
            checks_region: options.startup.checks_region && (options.identity.cluster.is_some() || meta.has_joined()),
            runs_scripts: options.scripts.is_some(),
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
            file: FileStatus::default(),
            was_finalized: false.into(),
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
            meter,
            warning_queue: parts.warning_queue,
            attempts,
            alerts,
            receiver_tests: ReceiverTests::default(),
            environment,
            jobs,
            exports: parts.exports,
            backup_permits: Arc::new(Semaphore::new(MAX_BACKUPS)),
            backup_attempt: parking_lot::Mutex::default(),
            config_outline: options.startup.config_outline.subscribe(),
        })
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
