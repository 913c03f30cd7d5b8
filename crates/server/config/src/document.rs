//! The configuration as it is written, with every key that there is.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytesize::ByteSize;
use serde::Deserialize;
use tollgate_api::{FieldError, LimitDocument, ProviderDocument, RouteDocument, TierDocument};
use tollgate_limit_spec::DEFAULT_INLINE_LIMITS;
use tollgate_limit_spec::{limit_from_document, limit_from_tier};
use tollgate_limiter::{Limit, LimitName};

use super::checks::in_range;
use super::{
    Address, AddressRange, Alerts, Audit, Auth, CircuitBreaker, Cluster, Connections, HttpTls, Jobs, Llm, Load, Log,
    Metrics, Modes, Penalty, Queue, Redis, Secrets, Webhooks,
};
use crate::providers::{ConfiguredCatalog, read_catalog};

const DEFAULT_DATA: &str = "./tollgate-data";
const DEFAULT_HTTP: &str = "127.0.0.1:8080";
/// As many as fit in about 640 MB.
const DEFAULT_MAX_BUCKETS: u64 = 10_000_000;

/// All that can be written; [`super::Config`] says what each key means.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a map of settings")]
pub(super) struct Document {
    pub(super) http: Address,
    pub(super) hosts: Vec<String>,
    pub(super) cors: Vec<String>,
    pub(super) trusted_proxies: Vec<AddressRange>,
    pub(super) connections: Connections,
    pub(super) audit: Audit,
    pub(super) auth: Auth,
    pub(super) tls: Option<HttpTls>,
    pub(super) data: PathBuf,
    pub(super) cluster: Cluster,
    pub(super) max_buckets: u64,
    pub(super) max_memory: Option<ByteSize>,
    /// Largest number of different inline limits, those that requests carry.
    pub(super) inline_limits: u32,
    rate_limits: BTreeMap<String, TierDocument>,
    limits: Vec<LimitDocument>,
    providers: Vec<ProviderDocument>,
    routes: Vec<RouteDocument>,
    pub(super) secrets: Secrets,
    pub(super) llm: Llm,
    pub(super) redis: Option<Redis>,
    pub(super) circuit_breaker: CircuitBreaker,
    pub(super) modes: Modes,
    pub(super) jobs: Jobs,
    pub(super) webhooks: Webhooks,
    pub(super) queue: Queue,
    pub(super) load: Option<Load>,
    pub(super) penalty: Option<Penalty>,
    pub(super) alerts: Alerts,
    pub(super) metrics: Metrics,
    pub(super) log: Log,
}

impl Default for Document {
    fn default() -> Self {
        Self {
            http: DEFAULT_HTTP.parse().expect("the default is an address"),
            hosts: Vec::new(),
            cors: Vec::new(),
            trusted_proxies: Vec::new(),
            connections: Connections::default(),
            audit: Audit::default(),
            auth: Auth::default(),
            tls: None,
            data: DEFAULT_DATA.into(),
            cluster: Cluster::default(),
            max_buckets: DEFAULT_MAX_BUCKETS,
            max_memory: None,
            inline_limits: DEFAULT_INLINE_LIMITS,
            rate_limits: BTreeMap::new(),
            limits: Vec::new(),
            providers: Vec::new(),
            routes: Vec::new(),
            secrets: Secrets::default(),
            llm: Llm::default(),
            redis: None,
            circuit_breaker: CircuitBreaker::default(),
            modes: Modes::default(),
            jobs: Jobs::default(),
            webhooks: Webhooks::default(),
            queue: Queue::default(),
            load: None,
            penalty: None,
            alerts: Alerts::default(),
            metrics: Metrics::default(),
            log: Log::default(),
        }
    }
}

/// Expects a scheme, a host and perhaps a port, as browsers send them.
fn check_origin(origin: &str) -> Result<(), FieldError> {
    let is_origin = ["https://", "http://"].iter().any(|scheme| {
        let host = origin.strip_prefix(scheme);
        host.is_some_and(|host| !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/'))
    });
    if is_origin {
        Ok(())
    } else {
        Err(FieldError::new("", "must be an origin such as `https://console.example`, without a path"))
    }
}

impl Document {
    /// Checks everything but the limits.
    ///
    /// # Errors
    /// The path of the first value that cannot be.
    pub(super) fn check(&self) -> Result<(), FieldError> {
        if self.data.as_os_str().is_empty() {
            return Err(FieldError::new("data", "must be a directory"));
        }
        for (index, host) in self.hosts.iter().enumerate() {
            let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
            if host.is_empty() || !host.bytes().all(is_name) {
                return Err(FieldError::new(
                    format!("hosts[{index}]"),
                    "must be a name such as `tollgate.internal`, without a port",
                ));
            }
        }
        for (index, origin) in self.cors.iter().enumerate() {
            check_origin(origin).map_err(|error| error.within(format!("cors[{index}]")))?;
        }
        in_range("max_buckets", &self.max_buckets, &(1..=1_000_000_000_000))?;
        if self.max_memory.is_some_and(|size| size < ByteSize::kib(64)) {
            return Err(FieldError::new("max_memory", "must be at least 64KiB"));
        }
        self.cluster.check().map_err(|error| error.within("cluster"))?;
        self.connections.check().map_err(|error| error.within("connections"))?;
        self.llm.check().map_err(|error| error.within("llm"))?;
        self.secrets.check().map_err(|error| error.within("secrets"))?;
        self.redis.as_ref().map_or(Ok(()), Redis::check).map_err(|error| error.within("redis"))?;
        self.circuit_breaker.check().map_err(|error| error.within("circuit_breaker"))?;
        self.modes.check().map_err(|error| error.within("modes"))?;
        self.jobs.check().map_err(|error| error.within("jobs"))?;
        self.queue.check().map_err(|error| error.within("queue"))?;
        self.load.as_ref().map_or(Ok(()), Load::check).map_err(|error| error.within("load"))?;
        self.penalty.as_ref().map_or(Ok(()), Penalty::check).map_err(|error| error.within("penalty"))?;
        self.metrics.check().map_err(|error| error.within("metrics"))?;
        self.alerts.check().map_err(|error| error.within("alerts"))?;
        self.log.check().map_err(|error| error.within("log"))
    }

    /// The tiers and the limits, all as limits.
    ///
    /// # Errors
    /// The path of the first key that cannot be, or of the second limit of one name.
    pub(super) fn limits(&self) -> Result<Vec<Limit>, FieldError> {
        let tiers = self.rate_limits.iter().map(|(name, tier)| {
            let path = format!("rate_limits.{name}");
            limit_from_tier(name, tier).map_err(|error| tier_error(&path, error)).map(|limit| (path, limit))
        });

        let limits = self.limits.iter().enumerate().map(|(index, document)| {
            let path = format!("limits[{index}]");
            limit_from_document(document).map_err(|error| error.within(&path)).map(|limit| (path, limit))
        });

        // A tier and a limit of one name would replace each other.
        let mut paths = BTreeMap::<LimitName, String>::new();
        tiers
            .chain(limits)
            .map(|limit| limit.and_then(|(path, limit)| only_of_its_name(&mut paths, path, limit)))
            .collect()
    }

    /// The providers of AI models, and the routes to them.
    ///
    /// # Errors
    /// The path of the first key that cannot be.
    pub(super) fn catalog(&self) -> Result<ConfiguredCatalog, FieldError> {
        read_catalog(&self.providers, &self.routes)
    }
}

/// A tier has no key `name`: its key is its name.
fn tier_error(path: &str, error: FieldError) -> FieldError {
    if error.field == "name" {
        FieldError::new(path, format!("the name {}", error.problem))
    } else {
        error.within(path)
    }
}

/// Passes `limit` on if it is the first of its name.
fn only_of_its_name(paths: &mut BTreeMap<LimitName, String>, path: String, limit: Limit) -> Result<Limit, FieldError> {
    if let Some(earlier) = paths.get(&limit.name) {
        let problem = format!("is the name of `{earlier}`, too: every tier and limit needs a name of its own");
        return Err(FieldError::new(format!("{path}.name"), problem));
    }
    paths.insert(limit.name.clone(), path);
    Ok(limit)
}
