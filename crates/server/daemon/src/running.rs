//! The main loop of a running node: signals, configuration reloads and credential rotation.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{interval, timeout};
use tollgate_api_service::{ApiService, SecretStore};
use tollgate_config::Config;
use tollgate_node::{Clock, LimitFile};
use tollgate_system::logging::warn;
use tollgate_telemetry::Telemetry;
use tollgate_transport::TcpTransport;

use crate::alerting::Alerting;
use crate::checkup::Checkup;
use crate::config_review;
use crate::credentials::{FileWatch, check_validity};
use crate::error::ServeError;
use crate::https::PortCertificates;
use crate::provisioning::Provisioning;
use crate::rls_rules::RuleWatch;
use crate::{banner, https, master_keys, pause_notice, service_manager, terminal, trust};

/// Logs the limits that do not fit the labels of forward auth.
pub(crate) fn warn_about_limits(config: &Config) {
    tollgate_http::forward_auth_warnings(config).iter().for_each(|warning| tracing::warn!("{warning}"));
}

pub(crate) struct Signals {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

/// The action that a signal requests.
pub(crate) enum SignalAction {
    Reload,
    Stop,
}

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.hangup.recv() => SignalAction::Reload,
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.interrupt.recv() => SignalAction::Stop,
        }
    }
}

/// A running node and its reloadable components.
pub(crate) struct Running {
    pub(crate) api_service: Arc<ApiService>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) checkup: Arc<Checkup>,
    pub(crate) transport: Arc<TcpTransport>,
    /// Keys of AI providers.
    pub(crate) secrets: Arc<SecretStore>,
    pub(crate) tls: PortCertificates,
    /// The task that applies the configured providers and routes.
    pub(crate) provisioning: Provisioning,
    /// Reloads the rules of the Envoy rate limit service, if it is enabled.
    pub(crate) rules: Option<RuleWatch>,
}

/// Polling interval for changes to key and certificate files.
const RENEWAL: Duration = Duration::from_secs(10);

/// Interval between warnings about expiring or expired certificates.
const VALIDITY: Duration = Duration::from_hours(24);

/// Deadline for reading files while the node runs. A FIFO can block forever.
const READ_DEADLINE: Duration = Duration::from_secs(5);

impl Running {
    /// Runs until the node receives a stop signal, leaves its cluster or fails. Create `credentials` before first
    /// reading the files, so that no change is missed.
    pub(crate) async fn until_told(
        &self,
        signals: &mut Signals,
        mut config: Config,
        mut credentials: FileWatch,
        called: impl Future<Output = String>,
    ) -> Result<(), ServeError> {
        tokio::spawn(pause_notice::warn_while_paused(Arc::downgrade(self.api_service.node())));
        let at_start = config.clone();
        let left = self.api_service.node().left();
        let ready = service_manager::report_when_ready(self.api_service.node());
        tokio::pin!(left, ready, called);
        let mut has_started = false;
        let (mut renewal, mut validity) = (interval(RENEWAL), interval(VALIDITY));
        loop {
            tokio::select! {
                () = &mut ready, if !has_started => {
                    has_started = true;
                    self.checkup.warn_about_replication();
                    if let Some(reason) = self.provisioning.state.unapplied(self.api_service.node()) {
                        banner::warn_of_unapplied_config(&reason);
                    }
                }
                asked = signals.next() => match asked {
                    SignalAction::Reload => {
                        service_manager::reloading();
                        self.rules.iter().for_each(RuleWatch::reload);
                        config = tokio::select! {
                            new = self.reload(&at_start, config) => new,
                            _ = signals.terminate.recv() => return Ok(()),
                            _ = signals.interrupt.recv() => return Ok(()),
                        };
                        credentials = watch(&config);
                        self.checkup.reconfigure(&at_start, &config);
                        self.renew_credentials(&config).await;
                        if has_started {
                            service_manager::ready();
                        }
                    }
                    SignalAction::Stop => return Ok(()),
                },
                _ = renewal.tick() => {
                    if credentials.take_change() {
                        self.renew_credentials(&config).await;
                    }
                }
                _ = validity.tick() => {
                    let now = self.clock.read().since_epoch();
                    read_in_time(&config, move |config| warn_of_certificates(config, now)).await;
                }
                caller = &mut called => return Err(ServeError::Called(caller)),
                () = self.api_service.node().failed() => return Err(ServeError::Failed),
                outdated = self.api_service.node().outdated() => return Err(ServeError::Node(outdated.into())),
                too_old = self.api_service.node().outnumbered() => return Err(ServeError::Node(too_old.into())),
                // Removed by an operator: exit with success, or a service manager would start it again.
                () = &mut left => {
                    tracing::warn!("this node was removed from its cluster; its data directory cannot be reused");
                    return Ok(());
                }
            }
        }
    }

    /// Reloads keys and certificates, keeping the current ones on error. Only connections that use a removed key are
    /// closed.
    async fn renew_credentials(&self, config: &Config) {
        let (tls, now) = (self.tls.clone(), self.clock.read().since_epoch());
        let read = read_in_time(config, move |config| {
            tls.renew(config);
            warn_of_certificates(config, now);
            (trust::read(&config.cluster, &config.data), master_keys::read(&config.secrets))
        });
        let Some((trust, master_keys)) = read.await else { return };

        match trust {
            Ok(Some(trust)) => self.transport.set_trust(trust),
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "failed to reload peer credentials; keeping the current ones"),
        }
        match master_keys {
            Ok(keys) => self.secrets.replace_keys(keys),
            Err(error) => tracing::error!(%error, "failed to reload master key; keeping the current one"),
        }
        tracing::info!("finished reloading keys and certificates");
    }

    /// Reloads the configuration. Returns `old` on error.
    async fn reload(&self, at_start: &Config, old: Config) -> Config {
        let new = match read_in_time(&old, Config::reload).await {
            Some(Ok(new)) => new,
            None => {
                show_failed_reload("reading the configuration timed out");
                return old;
            }
            Some(Err(error)) => {
                tracing::error!(%error, "invalid configuration; keeping the current one");
                show_failed_reload(&error.to_string());
                return old;
            }
        };
        if let Some(doubt) = config_review::doubt(&new, &at_start.data, &self.api_service.node().applied_config().await)
        {
            tracing::error!("keeping the current configuration; {doubt}");
            show_failed_reload(&doubt);
            self.provisioning.state.reject(doubt);
            return old;
        }

        warn(&new);
        warn_about_limits(&new);
        let restart = at_start.needs_restart(&new);
        if !restart.is_empty() {
            tracing::warn!(?restart, "some configuration changes require a restart");
        }

        // Alerts go first: without a quorum, applying limits is slow, and operators need alerts during that time.
        if let Err(error) = self.alerting.reconfigure(&new.alerts, self.api_service.node()) {
            tracing::error!(%error, "failed to apply alert settings; keeping the current ones");
        }

        if let Err(error) = self.api_service.node().apply_file(limit_file(&new)).await {
            tracing::error!(%error, "failed to apply limits; keeping the current ones");
            show_failed_reload(&error.to_string());
            return old;
        }
        self.api_service.node().skipped_file().inspect(|reason| show_failed_reload(reason));

        self.provisioning.accept(&self.api_service, &new);
        self.telemetry.know(&self.api_service.node().limits());
        tracing::info!(limits = self.api_service.node().limits().len(), "reloaded configuration");
        new
    }
}

/// `kill -HUP` succeeds whatever the node does, and the log may go elsewhere.
fn show_failed_reload(reason: &str) {
    terminal::show(&terminal::notice("The reload has failed, and the node enforces its earlier limits.", reason));
}

/// Reads files that the configuration names; `None`, and a log line, if that takes too long.
async fn read_in_time<T: Send + 'static>(
    config: &Config,
    read: impl FnOnce(&Config) -> T + Send + 'static,
) -> Option<T> {
    let (config, (done, result)) = (config.clone(), oneshot::channel());

    // Not on the runtime's blocking pool, for which the process would wait at its end. If no thread starts, the channel closes.
    drop(std::thread::Builder::new().name("tollgate-reload".to_owned()).spawn(move || drop(done.send(read(&config)))));
    let result = timeout(READ_DEADLINE, result).await.ok().and_then(Result::ok);
    if result.is_none() {
        tracing::error!(
            "reading configuration or credentials timed out after {READ_DEADLINE:?}; keeping the current settings"
        );
    }
    result
}

pub(crate) fn limit_file(config: &Config) -> LimitFile {
    LimitFile { limits: config.limits.clone(), modified_ms: config.modified_ms }
}

/// Watches the files of all keys and certificates.
pub(crate) fn watch(config: &Config) -> FileWatch {
    let mut files = trust::files(&config.cluster, &config.data);
    files.extend(https::settings(config).values().flat_map(https::files));
    files.extend(master_keys::file(&config.secrets));
    FileWatch::new(files)
}

/// Logs a warning for each certificate that is expired, about to expire or not yet valid.
fn warn_of_certificates(config: &Config, now: Duration) {
    let peers = config.cluster.tls.as_ref().map(|tls| &tls.cert_file);
    for file in https::settings(config).values().map(|tls| &tls.cert_file).chain(peers) {
        if let Err(error) = check_validity(file, now) {
            tracing::warn!(%error, "certificate is invalid or expires soon");
        }
    }
}
