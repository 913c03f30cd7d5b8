//! `tollgate serve`: starts a node, runs it and shuts it down.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures::future::{LocalBoxFuture, OptionFuture};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, setrlimit, umask};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tollgate_api_service::{AccessControl, ApiService, SecretError, SecretStore};
use tollgate_auth::{AnonymousAccess, Scopes};
use tollgate_config::{Auth, Config, ConfiguredProvider, Flags};
use tollgate_http::{AdminSocket, Api, BrowserPolicy, Console, Http, TrustedProxies};
use tollgate_job_service::{JobService, start_workers};
use tollgate_llm_proxy::{LlmProxy, ProxyOptions, RecordOptions, SpanOptions, Spans};
use tollgate_node::{Clock, Environment, Link, Node, NodeOptions, SNAPSHOT_LOG_BYTES, Startup, StoredCluster};
use tollgate_notify::BatchNotifier;
use tollgate_redis::{Certificates, RedisAdapter, Servers};
use tollgate_storage::DiskStorage;
use tollgate_system::{OsEntropy, SystemClock, logging, output};
use tollgate_telemetry::analytics::Analytics;
use tollgate_telemetry::{MetricsActor, Telemetry};
use tollgate_transport::TcpTransport;
use tollgate_upstreams::Lanes;

use crate::alerting::{Alerting, CountingNotifier};
use crate::banner::{announce_console, announce_first_token, print_banner};
use crate::batching::{self, lane_options};
use crate::checkup::Checkup;
use crate::config_review::{ConfigState, ConfigStatus, LastConfig, StartupReview};
use crate::credentials::certificates;
use crate::error::ServeError;
use crate::https::PortCertificates;
use crate::join_tokens::{Gate, JoinTokenIssuer};
use crate::lost_member::{self, CallerWatch};
use crate::peering::{self, Peering};
use crate::ports::{Addresses, Ports};
use crate::provisioning::Provisioning;
use crate::running::{Running, SignalAction, Signals};
use crate::successors::Claim;
use crate::{
    audit_file, data_directory, first_token, lost_peers, master_keys, memory, other_cluster, running, service_manager,
    shutdown, terminal,
};

/// Name of the admin socket in the data directory.
const ADMIN_SOCKET: &str = "admin.sock";

/// Subdirectory of the data directory for LLM call records.
pub(crate) const CALLS: &str = "llm-calls";

/// The data subdirectory for the journals of LLM calls and batch messages in flight.
pub(crate) const JOURNALS: &str = "in-flight";

/// Runs a node.
#[derive(Args, Debug, Default)]
#[command(after_help = "Examples:
  tollgate serve  # one node on 127.0.0.1:8080, with its data in ./tollgate-data
  tollgate serve --config tollgate.yaml
  tollgate serve --http 0.0.0.0:80 --data /var/lib/tollgate  # requires tokens; the first is in /var/lib/tollgate/admin.token
  tollgate serve --resp 127.0.0.1:6380  # also serve Redis clients

SIGHUP reloads the configuration. SIGTERM stops the node, and loses no units while the cluster has a quorum.")]
pub struct ServeArgs {
    #[command(flatten)]
    flags: Flags,
}

/// Runs a node until it receives a stop signal or is removed from its cluster.
///
/// # Errors
/// Fails if the node cannot start, a component fails permanently, or the node's data proves stale.
pub fn serve(args: &ServeArgs) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async {
        let config = Config::load_for_start(&args.flags, std::env::vars_os(), LastConfig::is_unchanged);
        let guess = |_| Config::guess_log_format(&args.flags, std::env::vars_os());
        output::set_format(config.as_ref().map_or_else(guess, |config| config.log.format));
        run(config?, None).await
    })
}

/// Receives the URL and the LLM proxy of a node that has started.
pub type OnStart<'a> = &'a dyn Fn(&str, Arc<LlmProxy>);

/// Like [`serve`], but takes a configuration, and calls `on_start` instead of printing the startup banner.
///
/// # Errors
/// Fails like [`serve`].
pub fn serve_embedded(config: Config, on_start: OnStart<'_>) -> LocalBoxFuture<'_, Result<(), ServeError>> {
    Box::pin(run(config, Some(on_start)))
}

async fn run(config: Config, on_start: Option<OnStart<'_>>) -> Result<(), ServeError> {
    // Keep the data private. The umask protects new files, and the directory's mode protects existing ones.
    umask(Mode::RWXG | Mode::RWXO);
    let _log = logging::start(&config)?;
    running::warn_about_limits(&config);
    forbid_core_dumps();

    // Bind before opening storage, so that a port conflict is reported immediately.
    let credentials = running::watch(&config);
    let tls = PortCertificates::read(&config)?;
    let telemetry = Arc::new(Telemetry::new(config.metrics.legacy_names));
    telemetry.start_upkeep();
    let (mut ports, listener) = Ports::bind(&config, tls.clone(), Arc::clone(&telemetry)).await?;
    let (addresses, address, drain_timeout) = (ports.addresses, ports.addresses.http, config.llm.drain_timeout);
    let url = format!("{}://{address}", if config.tls.is_some() { "https" } else { "http" });
    let mut signals = Signals::new()?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::detect());
    let alerting =
        Alerting::new(&config.alerts, alerts_url(address, &url), Arc::clone(&clock), Arc::clone(&telemetry))?;
    let alerting = Arc::new(alerting);
    let redis = config.redis.as_ref().map(redis_servers).transpose()?;
    let secrets = secret_store(&config)?;
    let (storage, stored) = data_directory::open(&config).await?;
    let claim = stored.as_ref().and_then(|stored| Claim::of(&config, stored));
    let environment = environment(storage, &clock, &telemetry, &alerting);
    let (config_state, entropy) = (ConfigState::new(&config.data), Arc::clone(&environment.entropy));

    let (api, apis) = watch::channel(Api::starting_with(console(&config), "loading its data"));
    let _admin_socket = serve_operator(&config, apis.clone());
    ports.serve(listener, Arc::new(Http::new(apis)));
    let started = start_node(&config, &config_state, environment, stored, addresses, &api, &mut signals).await?;
    let Some((node, peering)) = started else { return Ok(()) };
    peering.transport.set_gatekeeper(Gate(Arc::downgrade(&node)));
    telemetry.know(&node.limits());
    MetricsActor::spawn(Arc::clone(&telemetry), &node, config.data.clone());
    tollgate_telemetry::recorder::start(&telemetry, node.number(), config.metrics.record_decisions);
    alerting.watch(&node);
    let lanes =
        Lanes::start(Arc::clone(&node), Arc::clone(&clock), entropy, lane_options(&config), config.modes.rules());
    batching::watch(config.load, &telemetry, &lanes);

    let samples = telemetry.subscribe("analytics");
    let measured = (Arc::clone(&node), Arc::clone(&lanes), Arc::clone(&telemetry));
    let analytics = Analytics::start(measured, Arc::clone(&clock), samples, &config.data, config.metrics.retention);

    let redis = redis.map(|servers| start_redis(servers, &config, (&node, &clock, &telemetry)));
    let join_token_issuer = peering.join_token_issuer(&config, Arc::clone(&clock));
    let access = AccessControl::new(anonymous_access(&config, addresses), Arc::clone(&clock), Arc::new(OsEntropy));
    let access = (access, Arc::clone(&secrets));
    let api_service = ApiService::new(Arc::clone(&node), access, lanes, Arc::clone(&telemetry), Arc::clone(&analytics));
    let api_service = api_service.joined_by(Arc::new(join_token_issuer)).with_inline_limits(config.inline_limits);
    let (answers, llm) = answers(&config, api_service, redis.as_ref(), &clock)?;
    let checkup = start_checkup(llm.api_service(), &config, addresses, &config_state.status);
    let (answers, rules) =
        ports.open(llm.api_service(), answers.with_cluster_stats(&llm, config.tls.is_some())).await?;
    let workers = start_workers(&llm, &clock, Arc::new(OsEntropy), batch_notifier(&config)?, config.jobs.max_in_flight);
    let _audit_file = write_audit_file(&config, llm.api_service());
    drop(api.send_replace(answers));
    on_start.map_or_else(|| welcome(&config, &url, addresses, &node), |notify| notify(&url, Arc::clone(&llm)));
    let provisioning = Provisioning::start(llm.api_service(), &config, config_state);
    let (api_service, Peers { transport, callers, .. }) = (Arc::clone(llm.api_service()), peering);
    let called = watch_peers(callers, claim, Arc::clone(&transport), Arc::clone(&node), config.data.clone());
    let running =
        Running { api_service, clock, telemetry, alerting, checkup, transport, secrets, tls, provisioning, rules };
    running.until_told(&mut signals, config, credentials, called).await?;

    // Other nodes take over this node's job messages and leaderships. It keeps serving requests in the meantime.
    workers.drain();
    shutdown::drain(&ports, drain_timeout, &llm, workers.stop(), &mut signals).await;
    llm.ledger().stop_recording().await;
    analytics.write().await;
    if let Some(redis) = redis {
        redis.stop().await;
    }
    tokio::join!(node.stop(), llm.flush_spans());
    tracing::info!("stopped");
    Ok(())
}

/// Calls the members that a recovery has lost. Returns the reason to stop if this cluster proves to be a second one.
async fn watch_peers(
    callers: Arc<CallerWatch>,
    claim: Option<Claim>,
    transport: Arc<TcpTransport>,
    node: Arc<Node>,
    data: PathBuf,
) -> String {
    let calls = lost_peers::call(data.clone(), Arc::clone(&transport), Arc::clone(&node));
    let _calls = AbortOnDropHandle::new(tokio::spawn(calls));
    let overruled = OptionFuture::from(claim.map(|claim| claim.overruled(Arc::clone(&transport), Arc::clone(&node))));
    tokio::select! {
        Some(cause) = overruled => cause,
        cause = other_cluster::created_beside_survivor(Arc::clone(&transport), Arc::clone(&node)) => cause,
        cause = lost_member::after_founding(callers, transport, node, data) => cause,
    }
}

/// Bundles the storage with the node's other dependencies.
fn environment(
    storage: Arc<DiskStorage>,
    clock: &Arc<dyn Clock>,
    telemetry: &Arc<Telemetry>,
    alerting: &Arc<Alerting>,
) -> Environment {
    Environment {
        clock: Arc::clone(clock),
        entropy: Arc::new(OsEntropy),
        events: Arc::clone(telemetry) as Arc<_>,
        storage: Arc::clone(&storage) as Arc<_>,
        records: storage,
        notifier: Arc::new(CountingNotifier(Arc::clone(alerting))),
    }
}

/// The keys of AI providers, with the master key that the configuration names.
pub(crate) fn secret_store(config: &Config) -> Result<Arc<SecretStore>, ServeError> {
    let master_keys = master_keys::read(&config.secrets).map_err(ServeError::MasterKey)?;
    let has_key = |provider: &ConfiguredProvider| provider.api_key.is_some() || provider.proxy_credentials.is_some();
    if master_keys.is_none() && config.catalog.providers.iter().any(has_key) {
        return Err(ServeError::NoMasterKey(SecretError::NoMasterKey));
    }
    Ok(Arc::new(SecretStore::new(master_keys, Arc::new(OsEntropy))))
}

fn start_checkup(
    api_service: &Arc<ApiService>,
    config: &Config,
    addresses: Addresses,
    status: &watch::Sender<ConfigStatus>,
) -> Arc<Checkup> {
    Checkup::start(
        api_service,
        config,
        anonymous_access(config, addresses),
        addresses.exposed(config).into_iter().map(|(port, _)| port).collect(),
        status.subscribe(),
    )
}

fn start_redis(
    servers: Servers,
    config: &Config,
    (node, clock, telemetry): (&Arc<Node>, &Arc<dyn Clock>, &Arc<Telemetry>),
) -> Arc<RedisAdapter> {
    let options = config.redis.as_ref().map(redis_options).unwrap_or_default();
    RedisAdapter::start(servers, &options, Arc::clone(node), Arc::clone(clock), Arc::clone(telemetry))
}

/// Builds the HTTP API and the LLM proxy.
fn answers(
    config: &Config,
    api_service: ApiService,
    redis: Option<&Arc<RedisAdapter>>,
    clock: &Arc<dyn Clock>,
) -> Result<(Api, Arc<LlmProxy>), ServeError> {
    let api_service = api_service.with_bytes_in_flight(config.connections.max_in_flight_mb << 20);
    let api_service = match redis {
        Some(redis) => {
            api_service.observed_by(redis.observer()).sharing(redis.shared_limits()).importing(redis.importer())
        }
        None => api_service,
    };
    let options = proxy_options(config, spans(config, clock)?);
    let llm = LlmProxy::new(Arc::new(api_service), Arc::clone(clock), Arc::new(OsEntropy), options)?;
    let llm = Arc::new(llm);
    let jobs = JobService::new(Arc::clone(&llm), batch_notifier(config)?, &config.data, config.jobs.max_in_flight);
    Ok((Api::new(Arc::clone(&llm), jobs, browser_policy(config), trusted_proxies(config), &config.forward_auth), llm))
}

fn batch_notifier(config: &Config) -> Result<BatchNotifier, ServeError> {
    Ok(BatchNotifier::new(config.webhooks.allow_private)?)
}

/// Starts the span exporter, if one is configured.
pub(crate) fn spans(config: &Config, clock: &Arc<dyn Clock>) -> Result<Option<Arc<Spans>>, ServeError> {
    let Some(tollgate_config::Tracing { endpoint, headers, service_name, sample_ratio }) = config.tracing.clone()
    else {
        return Ok(None);
    };
    let options = SpanOptions { endpoint, headers, service_name, sample_ratio };
    Ok(Some(Spans::new(&options, Arc::clone(clock), Arc::new(OsEntropy))?))
}

fn proxy_options(config: &Config, spans: Option<Arc<Spans>>) -> ProxyOptions {
    let llm = &config.llm;
    ProxyOptions {
        cache: llm.cache.then_some((llm.cache_mb << 20, llm.cache_entries)),
        deduplication: llm.deduplication.then_some(llm.deduplication_window),
        retries: llm.retries,
        cap_output: llm.cap_output,
        default_max_tokens: llm.default_max_tokens,
        finish_abandoned_calls: llm.finish_abandoned_calls,
        stream_idle_timeout: llm.stream_idle_timeout,
        spans,
        records: RecordOptions { folder: config.data.join(CALLS), retention: llm.retention },
        journals: config.data.join(JOURNALS),
    }
}

/// Prints the startup banner, and where the first admin token is.
fn welcome(config: &Config, url: &str, addresses: Addresses, node: &Node) {
    let requires_token = anonymous_access(config, addresses).scopes(&node.tokens()).is_empty();
    print_banner(url, addresses, requires_token);
    if requires_token && let Some(location) = first_token::location(config, node) {
        announce_first_token(&location);
    }
    if config.console {
        announce_console(url);
    }
}

/// The peer transport and its address.
struct Peers {
    transport: Arc<TcpTransport>,
    callers: Arc<CallerWatch>,
    /// The address that peers connect to.
    advertised: String,
}

impl Peers {
    /// Creates the issuer of join tokens.
    fn join_token_issuer(&self, config: &Config, clock: Arc<dyn Clock>) -> JoinTokenIssuer {
        JoinTokenIssuer {
            transport: Arc::clone(&self.transport),
            callers: Arc::clone(&self.callers),
            listens_at: config.cluster.listens_at(),
            advertised: self.advertised.clone(),
            data: config.data.clone(),
            clock,
            entropy: Arc::new(OsEntropy),
            keeps_key: config.cluster.key_file.is_none(),
            opening: tokio::sync::Mutex::default(),
        }
    }
}

/// Writes the audit file, if one is configured, until the returned handle is dropped.
fn write_audit_file(config: &Config, api_service: &Arc<ApiService>) -> Option<AbortOnDropHandle<()>> {
    let file = config.audit.file.clone()?;
    Some(AbortOnDropHandle::new(tokio::spawn(audit_file::write(file, Arc::clone(api_service)))))
}

/// Serves the admin socket until the returned handle is dropped. The caller must have locked the data directory.
/// Failure is not fatal, because an admin token gives the same access over HTTP.
fn serve_operator(config: &Config, apis: watch::Receiver<Api>) -> Option<AbortOnDropHandle<()>> {
    let path = config.data.join(ADMIN_SOCKET);
    let socket = AdminSocket::bind(path.clone()).inspect_err(|error| {
        tracing::warn!(path = %path.display(), %error, "failed to bind admin socket; continuing without it");
    });
    Some(AbortOnDropHandle::new(tokio::spawn(socket.ok()?.serve(apis))))
}

/// Starts the node, which may wait for peers. Returns `None` if a stop signal arrives first.
async fn start_node(
    config: &Config,
    config_state: &ConfigState,
    environment: Environment,
    stored: Option<StoredCluster>,
    addresses: Addresses,
    api: &watch::Sender<Api>,
    signals: &mut Signals,
) -> Result<Option<(Arc<Node>, Peers)>, ServeError> {
    let review = StartupReview { config: config.clone(), state: config_state.clone() };
    let (cluster_name, config_outline) = (config_state.cluster_name.clone(), config_state.outline.clone());
    let startup = Startup { review: Some(Arc::new(review)), cluster_name, config_outline, ..peering::startup(config) };
    let (causes, clock) = (startup.cause.subscribe(), Arc::clone(&environment.clock));
    let starting = async {
        let Environment { storage, entropy, .. } = &environment;
        let peering = peering::meet(config, stored.as_ref(), storage, &**entropy, &startup).await?;
        let Peering { identity, forming, cluster, advertised, transport, inbound, callers } = peering;
        let link = Link { transport: Arc::clone(&transport) as _, inbound };
        let http = reachable(addresses.http, &advertised);
        let options = NodeOptions {
            identity,
            forming,
            startup: startup.clone(),
            cluster,
            peer: advertised.clone(),
            addresses: peering::addresses(&config.cluster),
            http,
            location: tollgate_node::Location {
                region: config.cluster.region.clone(),
                zone: config.cluster.zone.clone(),
            },
            shards: config.cluster.shards,
            job_groups: config.jobs.groups,
            replication: config.cluster.replication,
            horizon_lead: config.cluster.horizon_lead,
            deadline: config.cluster.deadline,
            round_trip: config.cluster.round_trip,
            quorum_timeout: config.cluster.quorum_timeout,
            max_buckets: config.max_buckets,
            max_memory: config.max_memory.unwrap_or_else(memory::default_max_memory),
            max_snapshot_bytes: memory::largest_snapshot(),
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
            limits: running::limit_file(config),
            alerts: config.alerts.options(),
            scripts: config.scripts.then(|| Arc::new(tollgate_scripts::Interpreter) as _),
        };

        let node = Node::start(options, environment, link).await?;
        transport.set_standing(peering::standing(&node));
        stop_if_misled(config, config_state, &node).await?;
        Ok::<_, ServeError>((node, Peers { transport, callers: Arc::new(callers), advertised }))
    };
    let started = unless_stopped(starting, causes.clone(), console(config), api, signals).await.transpose()?;
    let Some((node, _)) = started.as_ref().filter(|_| needs_first_token(config, addresses)) else { return Ok(started) };

    let establishing = first_token::establish(config, node, &startup, &*clock);
    let established = unless_stopped(establishing, causes, console(config), api, signals).await;
    if !matches!(established, Some(Ok(()))) {
        // The node may lead shards already.
        node.drain().await;
        node.stop().await;
    }
    Ok(established.transpose().map_err(ServeError::FirstToken)?.and(started))
}

/// Awaits a start, which can take long. Meanwhile, it reports what the node waits for, and handles signals.
async fn unless_stopped<T>(
    starting: impl Future<Output = T>,
    mut causes: watch::Receiver<String>,
    console: Console,
    api: &watch::Sender<Api>,
    signals: &mut Signals,
) -> Option<T> {
    tokio::pin!(starting);
    loop {
        tokio::select! {
            started = &mut starting => return Some(started),
            Ok(()) = causes.changed() => {
                let cause = causes.borrow_and_update().clone();
                drop(api.send_replace(Api::starting_with(console, &cause)));
                service_manager::waiting(&cause);
            }
            asked = signals.next() => match asked {
                SignalAction::Reload => tracing::warn!("ignoring SIGHUP: the node is still starting"),
                SignalAction::Stop => return None,
            },
        }
    }
}

/// Stops a standalone node that a person has started with a file that it does not apply.
///
/// Any other node keeps the cluster's limits: its exit could go unnoticed, or its peers may need its vote.
async fn stop_if_misled(config: &Config, state: &ConfigState, node: &Node) -> Result<(), ServeError> {
    let is_standalone = !config.cluster.names_peer() && node.cluster_status().nodes.len() == 1;
    let may_stop = is_standalone && config.provenance.file.is_some() && terminal::is_attended();
    let Some(reason) = state.unapplied(node).filter(|_| may_stop) else { return Ok(()) };
    node.stop().await;
    Err(ServeError::NotApplied { reason, directory: config.data.display().to_string() })
}

/// Returns the HTTP address for clients. A wildcard host is replaced with the advertised peer host.
fn reachable(http: SocketAddr, advertised: &str) -> String {
    match advertised.rsplit_once(':') {
        Some((host, _)) if http.ip().is_unspecified() => format!("{host}:{}", http.port()),
        _ => http.to_string(),
    }
}

/// Returns the URL that notifications link to, or `None` for a wildcard or loopback address.
fn alerts_url(http: SocketAddr, url: &str) -> Option<String> {
    (!http.ip().is_unspecified() && !http.ip().is_loopback()).then(|| format!("{url}/v1/alerts"))
}

/// A core dump would hold every key and token that the node has in memory.
fn forbid_core_dumps() {
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    if let Err(error) = setrlimit(Resource::Core, none) {
        tracing::warn!(%error, "failed to disable core dumps; a crash may expose keys");
    }
}

fn trusted_proxies(config: &Config) -> TrustedProxies {
    TrustedProxies::new(config.trusted_proxies.iter().map(|range| range.0).collect())
}

/// Returns the allowed host names and CORS origins.
fn browser_policy(config: &Config) -> BrowserPolicy {
    // `GET /v1/cluster` sends clients to the advertised host.
    let own = [config.http.host().to_owned(), config.cluster.advertised().host().to_owned()];
    BrowserPolicy::new(config.hosts.iter().cloned().chain(own), &config.cors).with_console(console(config))
}

fn console(config: &Config) -> Console {
    Console { is_enabled: config.console, uses_tls: config.tls.is_some() }
}

fn redis_options(redis: &tollgate_config::Redis) -> tollgate_redis::Options {
    let token_expiry = redis.mirror.token_strings.then_some(redis.mirror.expiry);
    tollgate_redis::Options { token_expiry, imports: redis.import }
}

pub(crate) fn redis_servers(redis: &tollgate_config::Redis) -> Result<Servers, ServeError> {
    // The Redis client would accept a file without certificates, and then fail every handshake.
    let tls = &redis.tls;
    for file in tls.ca_file.iter().chain(&tls.cert_file) {
        certificates(file).map_err(|error| ServeError::Path("redis.tls", error))?;
    }

    let own = tls.cert_file.as_deref().zip(tls.key_file.as_deref());
    let mut servers = Servers::new(redis.urls(), Certificates { authorities: tls.ca_file.as_deref(), own })?;
    if let Some(sentinel) = &redis.sentinel {
        servers.set_sentinel_credentials(sentinel.username.as_deref(), &sentinel.password);
    }
    Ok(servers)
}

/// Permissions of clients without a token.
fn anonymous_access(config: &Config, addresses: Addresses) -> AnonymousAccess {
    match config.auth {
        Auth::Anonymous(scopes) => AnonymousAccess::Always(scopes),
        Auth::ByAddress if addresses.exposed(config).is_empty() => AnonymousAccess::OnLoopback,
        Auth::ByAddress => AnonymousAccess::Always(Scopes::NONE),
    }
}

/// Returns whether the node serves a network address, and opens no scope to anonymous clients.
fn needs_first_token(config: &Config, addresses: Addresses) -> bool {
    !addresses.exposed(config).is_empty()
        && anonymous_access(config, addresses) == AnonymousAccess::Always(Scopes::NONE)
}
