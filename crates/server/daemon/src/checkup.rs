//! Measures this node for `tollgate doctor`.

mod access;
mod backups;
mod certificates;
mod disk;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_api_service::ApiService;
use tollgate_auth::AnonymousAccess;
use tollgate_config::{ClientPort, Config};
use tollgate_doctor::{CLOCK_TOPIC, FACTS_TOPIC, NodeFacts};
use tollgate_node::Node;

use crate::config_review::ConfigStatus;

/// How long probes are cached, so that repeated requests burden neither the disk nor the receivers.
const PROBE_TTL: Duration = Duration::from_secs(10);

/// Responds to the surveys of `GET /v1/doctor` until it is dropped.
pub(crate) struct Checkup {
    api_service: Arc<ApiService>,
    data: PathBuf,
    has_config_file: bool,
    anonymous: AnonymousAccess,
    /// The client ports that other machines can reach.
    exposed: Mutex<Vec<ClientPort>>,
    config_status: watch::Receiver<ConfigStatus>,
    files: Mutex<certificates::Files>,
    /// `cluster.replication`, if the configuration states it.
    replication: Mutex<Option<u32>>,
    /// The reloaded settings that take effect only at a restart.
    awaiting_restart: Mutex<Vec<&'static str>>,
    probes: Mutex<Option<Probes>>,
}

#[derive(Clone)]
struct Probes {
    at: Instant,
    sync: Result<Duration, String>,
    receivers: BTreeMap<String, Result<(), String>>,
}

impl Checkup {
    pub(crate) fn start(
        api_service: &Arc<ApiService>,
        config: &Config,
        anonymous: AnonymousAccess,
        exposed: Vec<ClientPort>,
        config_status: watch::Receiver<ConfigStatus>,
    ) -> Arc<Self> {
        let (data, files) = (config.data.clone(), Mutex::new(certificates::Files::of(config)));
        let checkup = Arc::new(Self {
            api_service: Arc::clone(api_service),
            data,
            has_config_file: config.provenance.file.is_some(),
            anonymous,
            exposed: Mutex::new(exposed),
            config_status,
            files,
            replication: Mutex::new(stated_replication(config)),
            awaiting_restart: Mutex::default(),
            probes: Mutex::default(),
        });
        let (weak, node) = (Arc::downgrade(&checkup), Arc::downgrade(api_service.node()));
        let survey = api_service.telemetry().survey();
        survey.serve(FACTS_TOPIC, move |_| serde_json::to_vec(&weak.upgrade()?.facts()).ok());
        survey.serve(CLOCK_TOPIC, move |_| serde_json::to_vec(&node.upgrade()?.wall_ms()).ok());
        checkup
    }

    /// Follows a reloaded configuration.
    pub(crate) fn reconfigure(&self, at_start: &Config, config: &Config) {
        *self.awaiting_restart.lock() = at_start.needs_restart(config);
        self.files.lock().reload(config);
        access::reload(&mut self.exposed.lock(), config);
        *self.probes.lock() = None;
        *self.replication.lock() = stated_replication(config);
        self.warn_about_replication();
    }

    /// Logs a `cluster.replication` that differs from the cluster's. It does not stop the node, because the files and
    /// the cluster cannot change at the same moment.
    pub(crate) fn warn_about_replication(&self) {
        self.other_replication().inspect(|difference| tracing::warn!("{difference}"));
    }

    fn other_replication(&self) -> Option<String> {
        let actual = self.api_service.node().membership().replication();
        let stated = self.replication.lock().filter(|stated| *stated != actual)?;
        Some(format!(
            "cluster.replication is {stated}, but the cluster's is {actual}: the setting applies only to a new cluster, so run `tollgate cluster replication {stated}`, or set it to {actual}"
        ))
    }

    /// Blocks for up to a few seconds.
    fn facts(&self) -> NodeFacts {
        let node = self.api_service.node();
        let Probes { sync, receivers, .. } = self.probes(node);
        let files = self.files.lock().clone();
        let components = tollgate_http::node_health(&self.api_service).components.into_iter();
        let mut ignored_settings = node.ignored_settings();
        ignored_settings.extend(self.other_replication());
        if let ConfigStatus::Rejected(reason) = &*self.config_status.borrow() {
            ignored_settings.push(reason.clone());
        }
        NodeFacts {
            ignored_settings,
            awaiting_restart: self.awaiting_restart.lock().iter().map(|&key| key.to_owned()).collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            impaired: components.filter_map(|(name, health)| Some((name, health.detail?))).collect(),
            disk: disk::inspect(&self.data).map_err(|error| error.to_string()),
            sync,
            deadline: node.deadline(),
            commit_timeout: node.commit_timeout(),
            round_trip: node.round_trips().into_values().max(),
            unreachable: node.cluster_status().nodes.iter().filter(|peer| !peer.alive).map(|peer| peer.id).collect(),
            certificates: files.inspect(node.wall_ms() / 1_000),
            access: access::of(&self.exposed.lock(), self.anonymous, &node.tokens()),
            receivers,
            backups: backups::of(&self.api_service, self.has_config_file),
        }
    }

    fn probes(&self, node: &Arc<Node>) -> Probes {
        let cached = self.probes.lock().clone();
        cached.filter(|probes| probes.at.elapsed() < PROBE_TTL).unwrap_or_else(|| {
            // A task is cancelled at shutdown, whereas a timer on this thread would panic.
            let node = Arc::clone(node);
            let receivers = tokio::spawn(async move { node.alerts().probe_receivers().await });
            let sync = disk::sync_time(&self.data).map_err(|error| error.to_string());
            let receivers = Handle::current().block_on(receivers).into_iter().flatten().collect();
            self.probes.lock().insert(Probes { at: Instant::now(), sync, receivers }).clone()
        })
    }
}

fn stated_replication(config: &Config) -> Option<u32> {
    config.provenance.states("cluster.replication").then_some(config.cluster.replication)
}
