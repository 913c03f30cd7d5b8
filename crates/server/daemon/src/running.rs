//! A node that runs: signals, what a new configuration changes, and keys and certificates that are replaced.

use std::sync::Arc;
use std::time::Duration;

use crate::credentials::{FileWatch, check_validity};
use parking_lot::Mutex;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{interval, timeout};
use tokio_util::task::AbortOnDropHandle;
use tollgate_config::Config;
use tollgate_gateway::{Gateway, SecretStore};
use tollgate_http::Tls;
use tollgate_node::{Clock, LimitFile};
use tollgate_system::logging::warn;
use tollgate_telemetry::Telemetry;
use tollgate_transport::TcpTransport;

use crate::alerting::Alerting;
use crate::{ServeError, https, master_keys, provisioning, service_manager, trust};

pub(crate) struct Signals {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
}

/// Request by a signal.
pub(crate) enum Asked {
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

    pub(crate) async fn next(&mut self) -> Asked {
        tokio::select! {
            _ = self.hangup.recv() => Asked::Reload,
            _ = self.terminate.recv() => Asked::Stop,
            _ = self.interrupt.recv() => Asked::Stop,
        }
    }
}

/// A node that runs, with what a new configuration changes.
pub(crate) struct Running {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) transport: Arc<TcpTransport>,
    /// Keys of AI providers.
    pub(crate) secrets: Arc<SecretStore>,
    /// Certificates of the HTTP API, if it speaks TLS.
    pub(crate) tls: Option<Tls>,
    /// Has the cluster follow what is configured of AI providers.
    pub(crate) provisioning: Mutex<AbortOnDropHandle<()>>,
}

/// Interval at which keys and certificates are looked at: they are replaced while the node runs.
const RENEWAL: Duration = Duration::from_secs(10);

/// Interval at which the log is told of certificates that end soon, or have ended.
const VALIDITY: Duration = Duration::from_hours(24);

/// Deadline for reading files while the node runs. A FIFO may never answer.
const READ_DEADLINE: Duration = Duration::from_secs(5);

impl Running {
    /// Looks after the node until a signal stops it, or it has left its cluster, or fails.
    /// `credentials` has watched keys and certificates since before they were read.
    pub(crate) async fn until_told(
        &self,
        signals: &mut Signals,
        mut config: Config,
        mut credentials: FileWatch,
    ) -> Result<(), ServeError> {
        let left = self.gateway.node().left();
        let ready = service_manager::report_when_ready(self.gateway.node());
        tokio::pin!(left, ready);
        let mut has_started = false;
        let (mut renewal, mut validity) = (interval(RENEWAL), interval(VALIDITY));
        loop {
            tokio::select! {
                () = &mut ready, if !has_started => has_started = true,
                asked = signals.next() => match asked {
                    Asked::Reload => {
                        service_manager::reloading();
                        config = tokio::select! {
                            new = self.reload(config) => new,
                            _ = signals.terminate.recv() => return Ok(()),
                            _ = signals.interrupt.recv() => return Ok(()),
                        };
                        credentials = watch(&config);
                        self.renew_credentials(&config).await;
                        if has_started {
                            service_manager::ready();
                        }
                    }
                    Asked::Stop => return Ok(()),
                },
                _ = renewal.tick() => {
                    if credentials.has_changed() {
                        self.renew_credentials(&config).await;
                    }
                }
                _ = validity.tick() => {
                    let now = self.clock.read().since_epoch();
                    read_in_time(&config, move |config| warn_of_certificates(config, now)).await;
                }
                () = self.gateway.node().failed() => return Err(ServeError::Failed),
                outdated = self.gateway.node().outdated() => return Err(ServeError::Node(outdated.into())),
                // Removed by an operator: exit with success, or a service manager would start it again.
                () = &mut left => {
                    tracing::warn!("this node was removed from its cluster, and its data is of no more use");
                    return Ok(());
                }
            }
        }
    }

    /// Reads keys and certificates again. Connections that there are stay, but for those by a key that is not taken any more, and so does what was read before if there is a mistake in the new.
    async fn renew_credentials(&self, config: &Config) {
        let (tls, now) = (self.tls.clone(), self.clock.read().since_epoch());
        let read = read_in_time(config, move |config| {
            if let Some((tls, settings)) = tls.as_ref().zip(config.tls.as_ref())
                && let Err(error) = https::renew(tls, settings)
            {
                tracing::error!(%error, "the certificates for clients stay as they were");
            }
            warn_of_certificates(config, now);
            (trust::read(&config.cluster, &config.data), master_keys::read(&config.secrets))
        });
        let Some((trust, master_keys)) = read.await else { return };

        match trust {
            Ok(Some(trust)) => self.transport.set_trust(trust),
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "the key or the certificates for other nodes stay as they were"),
        }
        match master_keys {
            Ok(keys) => self.secrets.replace_keys(keys),
            Err(error) => tracing::error!(%error, "the master key stays as it was"),
        }
        tracing::info!("keys and certificates are read again");
    }

    /// Reads the configuration again. With a mistake in it, the old one stays.
    async fn reload(&self, old: Config) -> Config {
        let Some(read) = read_in_time(&old, Config::reload).await else { return old };
        let new = match read {
            Ok(new) => new,
            Err(error) => {
                tracing::error!(%error, "the configuration has a mistake; the old one stays");
                return old;
            }
        };

        warn(&new);
        let restart = old.needs_restart(&new);
        if !restart.is_empty() {
            tracing::warn!(?restart, "these changes take effect when the node is started anew");
        }

        // First, because without a quorum the limits take long, and people are to be told of that.
        if let Err(error) = self.alerting.reconfigure(&new.alerts, self.gateway.node()) {
            tracing::error!(%error, "the alerts were not configured anew; the old ones stay");
        }

        if let Err(error) = self.gateway.node().apply_file(limit_file(&new)).await {
            tracing::error!(%error, "the limits were not applied; the old ones stay");
            return old;
        }

        *self.provisioning.lock() = provisioning::follow(&self.gateway, &new, self.clock.wall_ms());
        self.telemetry.know(&self.gateway.node().limits());
        tracing::info!(limits = self.gateway.node().limits().len(), "the configuration is read again");
        new
    }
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
            "the configuration or a file that it names was not read within {READ_DEADLINE:?}; the old one stays"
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
    files.extend(config.tls.as_ref().map(https::files).unwrap_or_default());
    files.extend(master_keys::file(&config.secrets));
    FileWatch::new(files)
}

/// Has the log say which of this node's certificates are good no more, not yet, or not for long.
fn warn_of_certificates(config: &Config, now: Duration) {
    let peers = config.cluster.tls.as_ref().map(|tls| &tls.cert_file);
    for file in config.tls.iter().map(|tls| &tls.cert_file).chain(peers) {
        if let Err(error) = check_validity(file, now) {
            tracing::warn!(%error, "a certificate needs attention");
        }
    }
}
