//! Connects to the first reachable, writable Redis server in a list, with failover and failback.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures::FutureExt;
use redis::RedisResult;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::server::{self, Server};

/// Interval between failback attempts to servers earlier in the list.
const LOOK_BACK_EVERY: Duration = Duration::from_secs(10);

/// Minimum and maximum backoff after all servers have failed. It doubles after each round.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Connects to servers in order, and fails over to the next on an error.
pub(crate) struct Link {
    servers: Arc<[Server]>,
    /// Index of the server in use, or that is tried next.
    current: usize,
    connection: Option<Connection>,
    /// The connection published for `shared_strict` limits.
    shown: Arc<ArcSwapOption<Connection>>,
    /// Address of the last server tried, without credentials.
    address: String,
    /// The Redis Cluster's epoch at connection time.
    epoch: u64,
    /// Number of consecutive server failures.
    failures: u32,
    /// Earliest time of the next connection attempt.
    not_before: Instant,
    /// Time of the last failback attempt.
    looked_back: Instant,
    /// The background check in flight. It returns the index of a server to switch to, if any.
    looking: Option<JoinHandle<Option<usize>>>,
}

impl Link {
    /// Creates a link that publishes its connection in `shown`.
    pub(crate) fn new(servers: Arc<[Server]>, shown: Arc<ArcSwapOption<Connection>>) -> Self {
        debug_assert!(!servers.is_empty(), "at least one Redis server is required");
        let (current, connection, failures) = (0, None, 0);
        Self {
            servers,
            current,
            connection,
            shown,
            address: String::new(),
            epoch: 0,
            failures,
            not_before: Instant::now(),
            looked_back: Instant::now(),
            looking: None,
        }
    }

    /// True if the link is connected or its backoff has elapsed.
    pub(crate) fn may_try(&self) -> bool {
        self.connection.is_some() || Instant::now() >= self.not_before
    }

    /// The connection, if there is one.
    pub(crate) fn connection(&self) -> Option<&Connection> {
        self.connection.as_ref()
    }

    /// Connects if needed. Returns whether the connection is new.
    pub(crate) async fn connect(&mut self) -> RedisResult<bool> {
        if self.connection.is_some() {
            return Ok(false);
        }

        let server = &self.servers[self.current];
        self.address = server.address().await?;
        let connection = server.connect(&self.address).await?;
        self.epoch = server::epoch(&connection).await;
        self.shown.store(Some(Arc::new(server.connect_again(&connection).await?)));
        self.connection = Some(connection);
        Ok(true)
    }

    /// Checks in the background whether to switch servers. The next call acts on the result by disconnecting.
    pub(crate) fn look(&mut self) {
        let Some(connection) = &self.connection else { return };
        if let Some(better) = self.looking.take_if(|looking| looking.is_finished()).and_then(FutureExt::now_or_never)
            && let Ok(Some(better)) = better
        {
            self.current = better;
            return self.disconnect();
        }

        if self.looking.is_none() {
            let looks_back = self.looked_back.elapsed() >= LOOK_BACK_EVERY;
            self.looked_back = if looks_back { Instant::now() } else { self.looked_back };
            let (servers, connection) = (Arc::clone(&self.servers), connection.clone());
            let (current, address, epoch) = (self.current, self.address.clone(), self.epoch);
            self.looking = Some(tokio::spawn(async move {
                if is_deposed(&servers[current], &connection, &address, epoch).await {
                    return Some(current);
                }
                let earlier = if looks_back { &servers[..current] } else { &[] };
                first_that_answers(earlier).await.map(|(index, _)| index)
            }));
        }
    }

    fn disconnect(&mut self) {
        (self.connection, self.looking) = (None, None);
        self.shown.store(None);
    }

    /// Address of the server in use, or that was tried last, without its password.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// True if no server has failed since the last success.
    pub(crate) fn is_first_failure(&self) -> bool {
        self.failures == 0
    }

    /// True if some server has not been tried since the last success.
    pub(crate) fn has_more(&self) -> bool {
        (self.failures as usize) < self.servers.len()
    }

    /// Resets the failure count after a successful response.
    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Fails over to the next server. Drops the connection, because a late response could match the wrong command.
    pub(crate) fn failed(&mut self) {
        self.disconnect();
        self.current = (self.current + 1) % self.servers.len();
        self.failures = self.failures.saturating_add(1);

        // Try the remaining servers immediately, and back off once all have failed.
        let rounds = self.failures / self.servers.len() as u32;
        let pause = if rounds == 0 { Duration::ZERO } else { MIN_PAUSE * (1 << (rounds - 1).min(10)) };
        self.not_before = Instant::now() + pause.min(MAX_PAUSE);
    }
}

/// True if Sentinel or the cluster has elected a new primary. The old one accepts writes for seconds, then loses them.
async fn is_deposed(server: &Server, connection: &Connection, address: &str, epoch: u64) -> bool {
    match server {
        Server::Known(_) => false,
        Server::Elected(sentinels) => sentinels.address().await.is_ok_and(|now| now != address),
        Server::Cluster(..) => server::epoch(connection).await > epoch,
    }
}

/// Connects to the first usable server, and returns its index and connection. Legacy limiters fail back to it too.
pub(crate) async fn first_that_answers(servers: &[Server]) -> Option<(usize, Connection)> {
    for (index, server) in servers.iter().enumerate() {
        let connecting = async { server.connect(&server.address().await?).await };
        if let Ok(connection) = connecting.await {
            return Some((index, connection));
        }
    }
    None
}
