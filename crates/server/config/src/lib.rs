//! The configuration of a node: defaults < file < environment < flags.
//!
//! A wrong setting must never be silent, so everything that is written is checked here, before anything starts, and what
//! is wrong is told in one line that names the place, the key and what to write instead. Four steps lead to a [`Config`]:
//!
//! 1. The file becomes a tree of nodes (`node`), each of which knows where it was written (`yaml`).
//! 2. Variables and flags replace nodes of that tree (`environment`, `flags`); keys that name a file of a secret are
//!    replaced by the secret (`secret_file`).
//! 3. The tree is read into types (`deserializer`, `document`), which refuses unknown keys and wrong types.
//! 4. Each section checks its ranges, and what does not go together.
//!
//! Steps 3 and 4 report a key's path only; the tree then says where that key was written. No message quotes a value, since
//! any value may be a secret in the wrong place.

mod address;
mod alert_options;
mod alerts;
mod audit;
mod auth;
mod checks;
mod circuit_breaker;
mod cluster;
mod connections;
mod deserializer;
mod document;
mod duration;
mod environment;
mod error;
mod flags;
mod jobs;
mod llm;
mod load;
mod log;
mod metrics;
mod modes;
mod node;
mod older_names;
mod optimiser_names;
mod penalty;
mod providers;
mod proxies;
mod queue;
mod redis;
mod secret_file;
mod secrets;
mod sources;
mod text_file;
mod tls;
mod webhooks;
mod yaml;

use std::ffi::OsString;
use std::path::PathBuf;

use tollgate_limiter::Limit;

pub use address::Address;
pub use alerts::{AlertRoute, AlertRule, Alerts};
pub use audit::Audit;
pub use auth::Auth;
pub use circuit_breaker::CircuitBreaker;
pub use cluster::{Cluster, PeerTls};
pub use connections::Connections;
pub use error::{ConfigError, Place};
pub use flags::Flags;
pub use jobs::Jobs;
pub use llm::Llm;
pub use load::{Load, LoadSignal};
pub use log::{Log, LogFormat};
pub use metrics::Metrics;
pub use modes::{ModeBounds, Modes};
pub use penalty::Penalty;
pub use providers::{
    ConfiguredCatalog, ConfiguredProvider, document_from_provider, document_from_route, provider_from_document,
    route_from_document,
};
pub use proxies::AddressRange;
pub use queue::Queue;
pub use redis::{Redis, RedisMirror, RedisTls};
pub use secrets::Secrets;
pub use tls::HttpTls;
pub use tollgate_limit_spec::{document_from_limit, limit_from_document, limit_from_tier};
pub use webhooks::Webhooks;

use sources::Sources;

/// Everything that a node can be told, checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where HTTP is served; port 0 takes a free one.
    pub http: Address,
    /// Names of this node, beside its addresses and `localhost`: by no other does it answer, for a page could have a name that leads here.
    pub hosts: Vec<String>,
    /// Sites whose pages may use this node, such as `https://console.example`.
    pub cors: Vec<String>,
    /// Proxies that are believed where a request comes from.
    pub trusted_proxies: Vec<AddressRange>,
    /// Bounds on the clients of the HTTP API.
    pub connections: Connections,
    /// Where changes are written down.
    pub audit: Audit,
    /// Permissions of clients without a token.
    pub auth: Auth,
    /// Certificates of the HTTP API; `None`: it speaks no TLS.
    pub tls: Option<HttpTls>,
    /// The directory of everything that must survive a restart; relative to the working directory.
    pub data: PathBuf,
    /// Identity of this node and its peers.
    pub cluster: Cluster,
    /// Most buckets that this node keeps; a request that would need one more is refused rather than another forgotten.
    pub max_buckets: u64,
    /// Most bytes that they take, written like `512MiB`; `None`: a quarter of the memory of the machine, or of the cgroup.
    pub max_memory: Option<u64>,
    /// Largest number of different inline limits, those that requests carry.
    pub inline_limits: u32,
    /// The tiers of `rate_limits` in the order of their names, then `limits` in the order of the file; no name twice.
    pub limits: Vec<Limit>,
    /// Modification time of the file in Unix milliseconds; `None` without a file, and with `--force`.
    pub modified_ms: Option<i64>,
    /// `providers` of AI models and `routes` to them. What has changed here since this node applied it last is applied.
    pub catalog: ConfiguredCatalog,
    /// The key for secrets that the cluster keeps.
    pub secrets: Secrets,
    /// Calls to AI providers.
    pub llm: Llm,
    /// The batch service.
    pub jobs: Jobs,
    /// News for clients, at addresses that they name.
    pub webhooks: Webhooks,
    /// The Redis to keep in step with; `None` for no Redis anywhere.
    pub redis: Option<Redis>,
    /// When to stop calling something that fails.
    pub circuit_breaker: CircuitBreaker,
    /// When the cluster does less because its upstreams fail.
    pub modes: Modes,
    /// Sizes of batches, and the bound of those that wait.
    pub queue: Queue,
    /// When users who are denied often are refused for a while; `None` for never.
    pub penalty: Option<Penalty>,
    /// When to cut adaptive limits because of load; `None` for never.
    pub load: Option<Load>,
    /// When to raise an alarm, and whom to tell.
    pub alerts: Alerts,
    /// Which metrics to serve.
    pub metrics: Metrics,
    /// The log: its level, form and files.
    pub log: Log,
    /// Settings without an effect, a line each; to be logged once the log is there, and after each reload.
    pub warnings: Vec<String>,
    sources: Sources,
}

impl Config {
    /// Reads the configuration: the file named by `--config` or else by the variable `TOLLGATE_CONFIG`, if any, then the
    /// variables of `environment`, then `flags`.
    ///
    /// Variables that are none of ours are not looked at; those with an empty value count as not set.
    ///
    /// # Errors
    /// The first mistake that is found, as one line without any value of the configuration.
    pub fn load(
        flags: &Flags,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        Sources::new(flags, environment)?.read()
    }

    /// Reads the same sources again: the files as they are now, the variables and flags as they were at the start.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn reload(&self) -> Result<Self, ConfigError> {
        self.sources.clone().reread()
    }

    /// The keys in which `new` differs and that a running node cannot take over; empty when it can become `new` as it
    /// runs. Limits, providers and alerts can change at any time.
    pub fn needs_restart(&self, new: &Self) -> Vec<&'static str> {
        let changed = [
            ("http", self.http != new.http),
            ("hosts", self.hosts != new.hosts),
            ("cors", self.cors != new.cors),
            ("tls", self.tls.is_some() != new.tls.is_some()),
            ("trusted_proxies", self.trusted_proxies != new.trusted_proxies),
            ("connections", self.connections != new.connections),
            ("audit", self.audit != new.audit),
            ("auth", self.auth != new.auth),
            ("data", self.data != new.data),
            ("max_buckets", self.max_buckets != new.max_buckets),
            ("max_memory", self.max_memory != new.max_memory),
            ("inline_limits", self.inline_limits != new.inline_limits),
            ("llm", self.llm != new.llm),
            ("jobs", self.jobs != new.jobs),
            ("webhooks", self.webhooks != new.webhooks),
            ("redis", self.redis != new.redis),
            ("circuit_breaker", self.circuit_breaker != new.circuit_breaker),
            ("modes", self.modes != new.modes),
            ("queue", self.queue != new.queue),
            ("load", self.load != new.load),
            ("penalty", self.penalty != new.penalty),
            ("metrics", self.metrics != new.metrics),
            ("log", self.log != new.log),
        ];
        let changed = changed.into_iter().filter(|(_, is_changed)| *is_changed).map(|(key, _)| key);
        changed.chain(self.cluster.changed_keys(&new.cluster)).collect()
    }
}

#[cfg(test)]
mod tests;
