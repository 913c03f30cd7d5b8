//! Shares counters with legacy Redis rate limiters. Only decisions on `shared_strict` limits, and a node's first
//! decisions on a shared limit, wait for Redis.
//!
//! A write-behind mirror adds admitted requests to the legacy limiters' sorted sets and counters. The adapter also
//! reads the requests that those limiters admit. It charges them to the limits that name the endpoint and use one
//! bucket for all of its requests.

#![warn(missing_docs)]

mod actor;
mod batches;
mod charges;
mod checkpoints;
mod commands;
mod connection;
mod history;
mod hosts;
mod import;
mod inline_buckets;
mod inline_reader;
mod intake;
mod legacy_keys;
mod link;
mod mirror;
mod reader;
mod schema;
mod seconds;
mod sentinels;
mod server;
mod shared;
mod strict;
mod takeover;
mod tally;
mod tokens;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use redis::{ClientTlsConfig, TlsCertificates};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tollgate_api::Secret;
use tollgate_api_service::{DecisionObserver, RedisImport, SharedLimits};
use tollgate_node::{Clock, Node};
use tollgate_telemetry::Telemetry;

use crate::actor::{RedisActor, Told};
use crate::import::Importer;
use crate::inline_reader::InlineReader;
use crate::intake::Intake;
use crate::link::Link;
use crate::reader::Reader;
use crate::server::Server;
use crate::strict::StrictLimits;
use crate::tally::Tally;

/// Timeout of the final flush at shutdown.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// An invalid Redis connection setting.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// An invalid server URL.
    #[error("redis: invalid server {index} in url and failover_urls: {reason}")]
    Url {
        /// Position of the URL in the list, from 1.
        index: usize,
        /// Description of the problem. It never contains the password.
        reason: String,
    },
    /// An unreadable certificate or key file.
    #[error("redis: failed to read {}: {source}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

/// PEM files for TLS connections to Redis.
#[derive(Clone, Copy, Debug, Default)]
pub struct Certificates<'a> {
    /// CA certificates to trust instead of the system's.
    pub authorities: Option<&'a Path>,
    /// The client certificate and its key, for mutual TLS.
    pub own: Option<(&'a Path, &'a Path)>,
}

impl Certificates<'_> {
    fn read(self) -> Result<Option<TlsCertificates>, ServerError> {
        let read = |path: &Path| {
            let pem = tollgate_text::read_lenient(path).map(String::into_bytes);
            pem.map_err(|source| ServerError::Certificate { path: path.to_owned(), source })
        };
        let root_cert = self.authorities.map(read).transpose()?;
        let own = |(certificate, key)| Ok(ClientTlsConfig { client_cert: read(certificate)?, client_key: read(key)? });
        let client_tls = self.own.map(own).transpose()?;
        let is_any = root_cert.is_some() || client_tls.is_some();
        Ok(is_any.then_some(TlsCertificates { client_tls, root_cert }))
    }
}

/// The servers, in the order in which they are tried.
#[derive(Clone)]
pub struct Servers(Vec<Server>);

impl Servers {
    /// Parses server URLs in these forms, with `rediss` instead of `redis` for TLS:
    ///
    /// - `redis://user:password@host:6379/0`
    /// - `redis+sentinel://user:password@host1:26379,host2:26379/name/0`
    /// - `redis+cluster://user:password@host1:6379,host2:6379`
    ///
    /// # Errors
    /// Fails if a URL is invalid or a certificate file is unreadable.
    pub fn new<'a>(
        urls: impl IntoIterator<Item = &'a str>,
        certificates: Certificates<'_>,
    ) -> Result<Self, ServerError> {
        let certificates = certificates.read()?;
        let open = |(index, url): (usize, &str)| {
            let opened = Server::open(url, certificates.as_ref());
            opened.map_err(|error| ServerError::Url { index: index + 1, reason: error.to_string() })
        };
        urls.into_iter().enumerate().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Authenticates to sentinels with these credentials instead of those in the URLs.
    pub fn set_sentinel_credentials(&mut self, username: Option<&str>, password: &Secret) {
        for server in &mut self.0 {
            if let Server::Elected(sentinels) = server {
                sentinels.set_credentials(username, password.expose());
            }
        }
    }
}

/// Optional features of the adapter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Minimum TTL of the keys that hold each bucket's remaining units. `None` disables these keys.
    pub token_expiry: Option<Duration>,
    /// Whether the leader of the metadata group imports legacy usage at startup.
    pub imports: bool,
}

/// Synchronizes a node's usage with Redis in the background.
pub struct RedisAdapter {
    intake: Arc<Intake>,
    strict: Arc<StrictLimits>,
    importer: Arc<Importer>,
    /// The background tasks, each with the sender that stops it.
    tasks: Mutex<Vec<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl RedisAdapter {
    /// Starts synchronizing the node with `servers`.
    pub fn start(
        servers: Servers,
        options: &Options,
        node: Arc<Node>,
        clock: Arc<dyn Clock>,
        telemetry: Arc<Telemetry>,
    ) -> Arc<Self> {
        // Report Redis as configured but not yet connected.
        telemetry.redis_available(false);
        let intake = Arc::new(Intake::new(Arc::clone(&clock), options.token_expiry.is_some()));
        let now_us = schema::now_us(&*clock);
        let (connection, servers) = (Arc::default(), Arc::from(servers.0));
        let importer = Arc::new(Importer {
            node: Arc::clone(&node),
            clock: Arc::clone(&clock),
            servers: Arc::clone(&servers),
            skips_charged: false,
        });
        let strict = Arc::new(StrictLimits::new(Arc::clone(&connection), Arc::clone(&clock), node.number()));
        let inline_reader = InlineReader {
            node: Arc::clone(&node),
            clock: Arc::clone(&clock),
            telemetry: Arc::clone(&telemetry),
            intake: Arc::clone(&intake),
            connection: Arc::clone(&connection),
            started_us: now_us,
            recovered_us: inline_reader::recovered_us(&node),
        };
        let actor = RedisActor {
            node,
            clock,
            telemetry,
            strict: Arc::clone(&strict),
            link: Link::new(servers, connection),
            token_expiry: options.token_expiry.unwrap_or_default(),
            importer: options.imports.then(|| Importer { skips_charged: true, ..Importer::clone(&importer) }),
            tally: Tally::new(Arc::clone(&intake), now_us),
            reader: Reader::new(now_us),
            told: Told::default(),
            looked: None,
            answered: Instant::now(),
        };

        let (stop, stopped) = oneshot::channel();
        let (stop_reader, reader_stopped) = oneshot::channel();
        let tasks = vec![
            (stop, tokio::spawn(actor.run(stopped))),
            (stop_reader, tokio::spawn(inline_reader.run(reader_stopped))),
        ];
        Arc::new(Self { intake, strict, importer, tasks: Mutex::new(tasks) })
    }

    /// Returns the observer that queues decisions for mirroring.
    pub fn observer(&self) -> Arc<dyn DecisionObserver> {
        Arc::clone(&self.intake) as Arc<_>
    }

    /// Returns the backend for `shared_strict` limits.
    pub fn shared_limits(&self) -> Arc<dyn SharedLimits> {
        Arc::clone(&self.strict) as Arc<_>
    }

    /// Returns the importer of legacy usage.
    pub fn importer(&self) -> Arc<dyn RedisImport> {
        Arc::clone(&self.importer) as Arc<_>
    }

    /// Stops the adapter, waiting up to a second to flush the last decisions.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        let running = join_all(tasks.into_iter().map(|(stop, task)| {
            stop.send(()).ok();
            task
        }));
        if timeout(LAST_WRITE, running).await.is_err() {
            tracing::warn!("timed out flushing the last decisions to Redis");
        }
    }
}
