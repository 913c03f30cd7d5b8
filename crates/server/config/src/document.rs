//! The schema of the configuration file, with its defaults and validation.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytesize::ByteSize;
use serde::Deserialize;
use tollgate_api::{FieldError, LimitDocument, ProviderDocument, RouteDocument};
use tollgate_limit_spec::{DEFAULT_INLINE_LIMITS, limit_from_document};
use tollgate_limiter::{Limit, LimitName};
use tollgate_llm::{MAX_PROVIDERS, MAX_ROUTES};

use super::checks::{at_most, in_range};
use super::tier::Tier;
use super::{
    Address, AddressRange, Alerts, Audit, Auth, CircuitBreaker, Cluster, Connections, ForwardAuth, HttpTls, Jobs, Llm,
    Load, Log, Metrics, Modes, Penalty, Queue, Redis, Resp, Rls, Secrets, Tracing, Webhooks,
};
use crate::providers::{ConfiguredCatalog, read_catalog};

const DEFAULT_DATA: &str = "./tollgate-data";
const DEFAULT_HTTP: &str = "127.0.0.1:8080";
/// This many buckets take about 640 MB.
const DEFAULT_MAX_BUCKETS: u64 = 10_000_000;

/// The top-level keys of the configuration file.
///
/// The configuration reference is generated from the doc comments of these fields and of their types' fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a map of settings")]
pub(super) struct Document {
    /// Address to serve the HTTP API on, as `host:port`. Port 0 selects a free port. Default: `127.0.0.1:8080`.
    pub(super) http: Address,
    /// The port for Redis clients. An address, as in `resp: 127.0.0.1:6380`, is shorthand for `resp.address`. If
    /// omitted, the node does not serve the Redis protocol.
    pub(super) resp: Option<Resp>,
    /// Envoy's rate limit service. An address, as in `rls: 127.0.0.1:8081`, is shorthand for `rls.address`. If omitted,
    /// the service is off.
    pub(super) rls: Option<Rls>,
    /// Additional names to accept in the `Host` header, without ports. IP addresses, `localhost`, the host of `http`
    /// and the advertised host are always accepted. To prevent DNS rebinding, a node that allows anonymous clients
    /// rejects other names with 421.
    pub(super) hosts: Vec<String>,
    /// Origins whose web pages may call the API, such as `https://console.example`.
    pub(super) cors: Vec<String>,
    /// Whether the node serves the web console and accepts its session cookies. Default: `true`.
    pub(super) console: bool,
    /// Whether the node accepts and runs the Lua scripts of Redis clients. Set it alike on all nodes, because a script
    /// runs on the leader of its keys. Default: `true`.
    pub(super) scripts: bool,
    /// Has no effect, and causes a warning.
    pub(super) batch_scheduling: Option<bool>,
    /// IP addresses or CIDR ranges of proxies whose `X-Forwarded-For` header is trusted, such as `10.0.0.0/8`.
    pub(super) trusted_proxies: Vec<AddressRange>,
    /// The endpoint and labels that `/v1/forward_auth` derives from a visitor's request.
    pub(super) forward_auth: ForwardAuth,
    /// Connection limits, timeouts and request memory, shared by `http`, `resp` and `rls`.
    pub(super) connections: Connections,
    /// Export of the audit trail, which records administrative changes to the cluster.
    pub(super) audit: Audit,
    /// Access for clients without an API token. `none` opens all scopes, and `{anonymous: [acquire, read]}` opens the
    /// listed scopes. If omitted, a node whose client ports are all on loopback opens all scopes until the first admin
    /// token is created, and any other node requires a token. `resp` and `rls` can set their own.
    pub(super) auth: Auth,
    /// Certificates for `http`, `resp` and `rls`, which then accept only TLS. If omitted, they are unencrypted.
    /// `resp` and `rls` can set their own.
    pub(super) tls: Option<HttpTls>,
    /// Directory for persistent data. A relative path starts at the working directory. Default: `./tollgate-data`.
    pub(super) data: PathBuf,
    /// Node identity, cluster membership and replication.
    pub(super) cluster: Cluster,
    /// Maximum number of buckets in the shards that this node leads, 1 to 10^12. A full node rejects requests that need
    /// a new bucket, instead of evicting an existing one. Counters can take half of this, and of `max_memory`.
    /// Default: `10000000`.
    pub(super) max_buckets: u64,
    /// Memory budget for buckets, such as `512MiB`. At least `64KiB`. If omitted, it is a quarter of the machine's
    /// memory or of the cgroup limit, whichever is lower.
    pub(super) max_memory: Option<ByteSize>,
    /// Maximum number of distinct inline limit shapes on this node, 0 to 4,294,967,295. A shape is a combination of
    /// algorithm, rate, period and burst. Requests with further shapes get 409. Default: `10000`.
    pub(super) inline_limits: u32,
    /// Tiers by name. A tier is a per-user limit selected by the request's `tier` label. If omitted, the tiers are
    /// `basic` (100 requests per minute, burst 20), `pro` (500, burst 100) and `enterprise` (1,000, burst 200). Use
    /// `{}` for no tiers.
    rate_limits: BTreeMap<String, Tier>,
    /// Limits to enforce, up to 10,000 including the tiers and the limits of providers. Names must be unique across
    /// limits and tiers. To remove the last one, write `limits: []`. That needs `--force` unless the file keeps a tier.
    limits: Vec<LimitDocument>,
    /// Upstream LLM APIs, each with a unique ID. A node applies only the entries that changed since it last applied its
    /// configuration, so changes made through the API survive a restart.
    /// A provider with an `api_key` needs a master key in `secrets`.
    providers: Vec<ProviderDocument>,
    /// Named routes that distribute LLM calls among the entries of `providers`.
    routes: Vec<RouteDocument>,
    /// The master key, which encrypts provider API keys. All nodes need the same master key.
    pub(super) secrets: Secrets,
    /// Caching, deduplication, retries and call records of the LLM proxy.
    pub(super) llm: Llm,
    /// Redis connection for sharing counters with legacy rate limiters. If omitted, the node does not use Redis.
    pub(super) redis: Option<Redis>,
    /// Circuit breakers, which suspend calls to a failing upstream.
    pub(super) circuit_breaker: CircuitBreaker,
    /// Upstream failure thresholds at which the cluster throttles traffic by entering `reduced` or `emergency` mode.
    pub(super) modes: Modes,
    /// Batch jobs: queues of messages that workers send to LLM providers.
    pub(super) jobs: Jobs,
    /// Completion webhooks of batch jobs, which are sent to client-supplied URLs.
    pub(super) webhooks: Webhooks,
    /// Batch sizes and request queues for adaptive batching.
    pub(super) queue: Queue,
    /// Scales down limits with `adaptive: true` as a node's load rises. If omitted, only the mode scales them.
    pub(super) load: Option<Load>,
    /// Temporarily blocks requests from frequently denied users. If omitted, users are never blocked.
    pub(super) penalty: Option<Penalty>,
    /// Alert thresholds, rules, receivers and routes.
    pub(super) alerts: Alerts,
    /// Prometheus metrics and usage history.
    pub(super) metrics: Metrics,
    /// Export of OpenTelemetry spans for LLM calls. If omitted, the node records no spans.
    pub(super) tracing: Option<Tracing>,
    /// Log level, format and destination. A string, as in `log: debug`, is shorthand for `log.filter`.
    pub(super) log: Log,
}

impl Default for Document {
    fn default() -> Self {
        Self {
            http: DEFAULT_HTTP.parse().expect("the default is an address"),
            resp: None,
            rls: None,
            hosts: Vec::new(),
            cors: Vec::new(),
            console: true,
            scripts: true,
            batch_scheduling: None,
            trusted_proxies: Vec::new(),
            forward_auth: ForwardAuth::default(),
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
            tracing: None,
            log: Log::default(),
        }
    }
}

/// Checks that `origin` has the form of an `Origin` header: scheme, host and optional port.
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
    /// Validates everything except limits, providers and routes.
    ///
    /// # Errors
    /// Reports the first invalid value.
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
        self.check_ports()?;
        self.resp.as_ref().map_or(Ok(()), Resp::check).map_err(|error| error.within("resp"))?;
        self.rls.as_ref().map_or(Ok(()), Rls::check).map_err(|error| error.within("rls"))?;
        self.forward_auth.check().map_err(|error| error.within("forward_auth"))?;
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
        self.tracing.as_ref().map_or(Ok(()), Tracing::check).map_err(|error| error.within("tracing"))?;
        self.alerts.check().map_err(|error| error.within("alerts"))?;
        self.log.check().map_err(|error| error.within("log"))
    }

    /// Rejects two client ports with the same address.
    fn check_ports(&self) -> Result<(), FieldError> {
        let rls = self.rls.as_ref().map(|rls| &rls.address);
        let resp = self.resp.as_ref().map(|resp| &resp.address);
        let mut keys = BTreeMap::new();
        for (key, address) in [("http", Some(&self.http)), ("resp", resp), ("rls.address", rls)] {
            if let Some(address) = address.filter(|address| address.port() != 0)
                && let Some(other) = keys.insert(address, key)
            {
                return Err(FieldError::new(key, format!("must differ from `{other}`")));
            }
        }
        Ok(())
    }

    /// Converts `rate_limits` and `limits` to one list of limits.
    ///
    /// # Errors
    /// Reports the first invalid value or duplicate name.
    pub(super) fn limits(&self) -> Result<Vec<Limit>, FieldError> {
        let tiers = self.rate_limits.iter().map(|(name, tier)| {
            let path = format!("rate_limits.{name}");
            tier.to_limit(name).map_err(|error| tier_error(&path, error)).map(|limit| (path, limit))
        });

        let limits = self.limits.iter().enumerate().map(|(index, document)| {
            let path = format!("limits[{index}]");
            if document.name.is_empty() {
                return Err(FieldError::new("name", "is missing").within(&path));
            }
            limit_from_document(document).map_err(|error| error.within(&path)).map(|limit| (path, limit))
        });

        // A tier and a limit of one name would replace each other.
        let mut paths = BTreeMap::<LimitName, String>::new();
        tiers
            .chain(limits)
            .map(|limit| limit.and_then(|(path, limit)| only_of_its_name(&mut paths, path, limit)))
            .collect()
    }

    /// Returns the part of [`Document::limits`] that comes from the key `limits`.
    pub(super) fn listed<'a>(&self, limits: &'a [Limit]) -> &'a [Limit] {
        &limits[self.rate_limits.len()..]
    }

    /// Converts `providers` and `routes` to a catalog.
    ///
    /// # Errors
    /// Reports the first invalid value.
    pub(super) fn catalog(&self) -> Result<ConfiguredCatalog, FieldError> {
        at_most("providers", self.providers.len(), MAX_PROVIDERS)?;
        at_most("routes", self.routes.len(), MAX_ROUTES)?;
        read_catalog(&self.providers, &self.routes)
    }
}

/// Adds a tier's path to an error. A tier has no `name` field, so name errors point to its map key.
fn tier_error(path: &str, error: FieldError) -> FieldError {
    if error.field == "name" {
        FieldError::new(path, format!("the name {}", error.problem))
    } else {
        error.within(path)
    }
}

/// Records the limit's name, and rejects a duplicate.
fn only_of_its_name(paths: &mut BTreeMap<LimitName, String>, path: String, limit: Limit) -> Result<Limit, FieldError> {
    if let Some(earlier) = paths.get(&limit.name) {
        let problem = format!("is already used by `{earlier}`: names must be unique, including built-in tiers");
        return Err(FieldError::new(format!("{path}.name"), problem));
    }
    paths.insert(limit.name.clone(), path);
    Ok(limit)
}
