//! Loads and validates a node's configuration. Precedence: defaults < file < environment < flags.
//!
//! Every setting is validated before the node starts. An error is one line with the source location, the key and the
//! expected value. Loading a [`Config`] takes five steps:
//!
//! 1. Parse the file into a tree that records the source location of each value (`tollgate_yaml`).
//! 2. Apply overrides (`environment`, `flags`), and load secrets from their files (`secret_file`).
//! 3. Deserialize the tree, rejecting unknown keys and wrong types (`document`).
//! 4. Check each section for out-of-range values and conflicting keys.
//! 5. Check that the limits can mean what they say (`meaning`).
//!
//! Steps 3 to 5 report only a key's path, which the tree maps to a location. Errors quote no value but the parts of a
//! limit, because any other value may be a misplaced secret.

mod address;
mod alert_options;
mod alerts;
mod audit;
mod auth;
mod checks;
mod circuit_breaker;
mod client_ports;
mod cluster;
mod connections;
mod document;
mod duration;
mod environment;
mod flags;
mod forward_auth;
mod jobs;
mod legacy_limiter_variables;
mod legacy_optimizer_variables;
mod llm;
mod load;
mod log;
mod meaning;
mod metrics;
mod modes;
mod outbound_proxy;
mod penalty;
mod prices;
mod provenance;
mod providers;
mod proxies;
mod queue;
mod redis;
mod resp;
mod rls;
mod secret_file;
mod secrets;
mod sources;
mod text_file;
mod tier;
mod tls;
mod tracing;
mod webhooks;

use std::ffi::OsString;
use std::path::PathBuf;

use tollgate_limiter::Limit;

pub use address::Address;
pub use alerts::{AlertRoute, AlertRule, Alerts};
pub use audit::Audit;
pub use auth::Auth;
pub use circuit_breaker::CircuitBreaker;
pub use client_ports::ClientPort;
pub use cluster::{Cluster, PeerTls};
pub use connections::Connections;
pub use flags::Flags;
pub use forward_auth::{ForwardAuth, LabelSource, RequestField};
pub use jobs::Jobs;
pub use llm::Llm;
pub use load::{Load, LoadSignal};
pub use log::{Log, LogFormat};
pub use metrics::Metrics;
pub use modes::{ModeBounds, Modes};
pub use outbound_proxy::proxy_credentials;
pub use penalty::Penalty;
pub use prices::{document_from_price, documents_from_prices};
pub use provenance::{Lines, Provenance};
pub use providers::{
    ConfiguredCatalog, ConfiguredProvider, check_route_models, document_from_provider, document_from_route,
    document_kind, provider_from_document, route_from_document,
};
pub use proxies::AddressRange;
pub use queue::Queue;
pub use redis::{Redis, RedisMirror, RedisSentinel, RedisTls};
pub use resp::Resp;
pub use rls::Rls;
pub use secrets::Secrets;
pub use tls::HttpTls;
pub use tollgate_limit_spec::{document_from_limit, limit_from_document, limit_from_tier};
pub use tollgate_yaml::{Place, SourceError as ConfigError};
pub use tracing::Tracing;
pub use webhooks::Webhooks;

use sources::Sources;

/// The validated configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// HTTP listen address.
    pub http: Address,
    /// Redis protocol listen address, if enabled.
    pub resp: Option<Resp>,
    /// Envoy rate limit service, if enabled.
    pub rls: Option<Rls>,
    /// Additional names accepted in the `Host` header.
    pub hosts: Vec<String>,
    /// Allowed CORS origins.
    pub cors: Vec<String>,
    /// Whether the node serves the web console.
    pub console: bool,
    /// Whether the node accepts and runs the scripts of Redis clients.
    pub scripts: bool,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<AddressRange>,
    /// The endpoint and labels of forward auth requests.
    pub forward_auth: ForwardAuth,
    /// Client connection limits and timeouts.
    pub connections: Connections,
    /// Audit trail export.
    pub audit: Audit,
    /// Permissions of clients without a token.
    pub auth: Auth,
    /// Certificates of the client ports, if they use TLS.
    pub tls: Option<HttpTls>,
    /// Data directory.
    pub data: PathBuf,
    /// Node identity, membership and replication.
    pub cluster: Cluster,
    /// Maximum number of buckets on this node.
    pub max_buckets: u64,
    /// Memory budget for buckets in bytes, if set explicitly.
    pub max_memory: Option<u64>,
    /// Maximum number of distinct inline limit shapes.
    pub inline_limits: u32,
    /// The tiers of `rate_limits` sorted by name, then `limits` in file order. Names are unique.
    pub limits: Vec<Limit>,
    /// Modification time of the file in Unix milliseconds; `None` without a file, and with `--force`.
    pub modified_ms: Option<i64>,
    /// The file, and the settings that are not defaults.
    pub provenance: Provenance,
    /// LLM providers and routes.
    pub catalog: ConfiguredCatalog,
    /// Master key settings.
    pub secrets: Secrets,
    /// LLM proxy settings.
    pub llm: Llm,
    /// Batch job settings.
    pub jobs: Jobs,
    /// Completion webhook settings.
    pub webhooks: Webhooks,
    /// Redis integration, if enabled.
    pub redis: Option<Redis>,
    /// Circuit breaker settings.
    pub circuit_breaker: CircuitBreaker,
    /// Thresholds of the `reduced` and `emergency` modes.
    pub modes: Modes,
    /// Adaptive batching settings.
    pub queue: Queue,
    /// Temporary blocking of frequently denied users, if enabled.
    pub penalty: Option<Penalty>,
    /// Load-based scaling of adaptive limits, if enabled.
    pub load: Option<Load>,
    /// Alert rules and receivers.
    pub alerts: Alerts,
    /// Metrics and usage history settings.
    pub metrics: Metrics,
    /// Export of OpenTelemetry spans, if enabled.
    pub tracing: Option<Tracing>,
    /// Logging settings.
    pub log: Log,
    /// Warnings about settings that have no effect, and limits that are probably mistakes. The caller logs them at startup and after each reload.
    pub warnings: Vec<String>,
    sources: Sources,
}

impl Config {
    /// Loads the file named by `--config` or `TOLLGATE_CONFIG`, if any, then applies `environment` and `flags`.
    ///
    /// Unrelated and empty variables are ignored.
    ///
    /// # Errors
    /// Returns the first configuration error.
    pub fn load(
        flags: &Flags,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        Sources::new(flags, environment)?.read(|_| false)
    }

    /// Like [`Config::load`], but only warns of a limit that cannot mean what it says if the node `has_run_with` the
    /// file. A restart with an unchanged file must not stop the node.
    ///
    /// # Errors
    /// Returns the first configuration error.
    pub fn load_for_start(
        flags: &Flags,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        has_run_with: fn(&Self) -> bool,
    ) -> Result<Self, ConfigError> {
        Sources::new(flags, environment)?.read(has_run_with)
    }

    /// Returns the log format that a configuration asks for, even if [`Config::load`] rejects it.
    pub fn guess_log_format(flags: &Flags, environment: impl IntoIterator<Item = (OsString, OsString)>) -> LogFormat {
        let readable = environment.into_iter().filter(|(_, value)| value.to_str().is_some());
        Sources::new(flags, readable).map(|sources| sources.guess_log_format()).unwrap_or_default()
    }

    /// Rereads the files, and applies the variables and flags captured at startup.
    ///
    /// # Errors
    /// Fails like [`Config::load`], and also if the file is blank.
    pub fn reload(&self) -> Result<Self, ConfigError> {
        self.sources.clone().reread()
    }

    /// Returns the keys that differ in `new` and require a restart. Limits, providers and alerts never require one.
    pub fn needs_restart(&self, new: &Self) -> Vec<&'static str> {
        let changed = [
            ("http", self.http != new.http),
            ("resp", self.resp.as_ref().map(Resp::fixed_part) != new.resp.as_ref().map(Resp::fixed_part)),
            ("rls", self.rls.as_ref().map(Rls::fixed_part) != new.rls.as_ref().map(Rls::fixed_part)),
            ("hosts", self.hosts != new.hosts),
            ("cors", self.cors != new.cors),
            ("console", self.console != new.console),
            ("scripts", self.scripts != new.scripts),
            ("tls", self.tls.is_some() != new.tls.is_some()),
            ("trusted_proxies", self.trusted_proxies != new.trusted_proxies),
            ("forward_auth", self.forward_auth != new.forward_auth),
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
            ("tracing", self.tracing != new.tracing),
            ("log", self.log != new.log),
        ];
        let changed = changed.into_iter().filter(|(_, is_changed)| *is_changed).map(|(key, _)| key);
        changed.chain(self.cluster.changed_keys(&new.cluster)).collect()
    }
}

#[cfg(test)]
mod tests;
