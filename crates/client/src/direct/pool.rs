//! A pool of idle connections.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;
use reqwest::Url;
use tokio::runtime::{self, Handle};
use tokio::time::Instant;

use super::connection::Connection;
use super::socket::may_block;

/// Maximum number of idle connections per runtime, to all nodes together. Beyond it, the least recently used one is closed.
const MAX_IDLE: usize = 256;

/// Idle time after which a connection is not reused. By default a node closes it after 120 s, and many load balancers after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which expired connections are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Idle connections, the most recently used last. Each entry has one [`Sweeper`].
#[derive(Default)]
pub(super) struct Pool(Mutex<HashMap<Owner, VecDeque<Idle>>>);

/// The callers that can use a connection. A socket makes progress only while its own runtime runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Owner {
    runtime: runtime::Id,
    may_block: bool,
}

struct Idle {
    node: Arc<Url>,
    connection: Connection,
    expires: Instant,
}

impl Pool {
    /// Removes and returns the most recently used connection to `node` that is still open.
    pub(super) fn take(&self, node: &Arc<Url>) -> Option<Connection> {
        // The check must precede the request: a failure after it does not show whether the request was charged.
        let is_usable = |idle: &Idle| Instant::now() < idle.expires && idle.connection.is_quiet();
        std::iter::from_fn(|| self.pop(node)).find(is_usable).map(|idle| idle.connection)
    }

    /// Stores a connection whose last response was read in full.
    pub(super) fn put(self: &Arc<Self>, node: &Arc<Url>, connection: Connection) {
        let owner = Owner::current();
        let idle = Idle { node: Arc::clone(node), connection, expires: Instant::now() + IDLE_TIMEOUT };
        let mut owners = self.0.lock();
        if let Some(connections) = owners.get_mut(&owner) {
            if connections.len() == MAX_IDLE {
                connections.pop_front();
            }
            connections.push_back(idle);
            return;
        }

        owners.insert(owner, VecDeque::from([idle]));
        // A runtime that is shutting down drops the sweeper immediately, which takes the lock.
        drop(owners);
        tokio::spawn(Sweeper { pool: Arc::downgrade(self), owner }.run());
    }

    fn pop(&self, node: &Arc<Url>) -> Option<Idle> {
        let owner = Owner::current();
        let mut owners = self.0.lock();
        let connections = owners.get_mut(&owner)?;
        connections.remove(connections.iter().rposition(|idle| idle.node == *node)?)
    }

    /// Closes the expired connections of `owner`. Returns true if any remain.
    fn sweep(&self, owner: Owner, now: Instant) -> bool {
        let mut owners = self.0.lock();
        let Some(connections) = owners.get_mut(&owner) else { return false };
        connections.retain(|idle| now < idle.expires);
        !connections.is_empty()
    }
}

impl Owner {
    fn current() -> Self {
        Self { runtime: Handle::current().id(), may_block: may_block() }
    }
}

/// A task that closes the connections of one owner when they expire, or when their runtime shuts down.
struct Sweeper {
    pool: Weak<Pool>,
    owner: Owner,
}

impl Sweeper {
    async fn run(self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if !self.pool.upgrade().is_some_and(|pool| pool.sweep(self.owner, Instant::now())) {
                return;
            }
        }
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        if let Some(pool) = self.pool.upgrade() {
            pool.0.lock().remove(&self.owner);
        }
    }
}
