//! Serves rate limit commands to Redis clients, in RESP2 and RESP3.
//!
//! A connection splits its input into frames and parses them into commands. The API service decides consecutive rate limit
//! commands as one batch, and their replies are sent in one write. Consecutive commands on counters, and scripts, run
//! as one step for each hash tag.

#![warn(missing_docs)]

mod abandoned;
mod acquire;
mod arguments;
mod batch;
mod command;
mod connection;
mod counting;
mod departure;
mod error;
mod executor;
mod flush;
mod frames;
mod increx;
mod introspection;
mod keyed;
mod keyed_buckets;
mod libraries;
mod ordering;
mod pauses;
mod plan;
mod replies;
mod script_replica;
mod script_store;
mod scripts;
mod sentinel;
mod session;
mod settle;
mod steps;
mod throttle;
mod token_buckets;
mod transaction;
mod unready;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use tokio::sync::watch;
use tollgate_api_service::ApiService;
use tollgate_auth::Scopes;
use tollgate_listener::{Client, Protocol};

use crate::pauses::Pauses;
pub use crate::script_store::ScriptStore;
use crate::scripts::Scripts;
use crate::sentinel::Sentinel;
pub use crate::sentinel::{Endpoint, SentinelOptions};

/// The Redis protocol front end of a node.
pub struct Resp {
    api_service: Arc<ApiService>,
    anonymous: Option<Scopes>,
    scripts: Scripts,
    next_client_id: AtomicU64,
    is_unready: watch::Receiver<bool>,
    pauses: Arc<Pauses>,
    sentinel: Sentinel,
}

impl Resp {
    /// Creates a front end that passes its requests to `api_service`. Without `scripts`, it runs none.
    pub fn new(api_service: Arc<ApiService>, scripts: Option<ScriptStore>, sentinel: SentinelOptions) -> Self {
        let (scripts, is_unready) = (Scripts::new(scripts), unready::watch(api_service.node()));
        let sentinel = Sentinel::start(&api_service, sentinel, is_unready.clone());
        Self {
            api_service,
            anonymous: None,
            scripts,
            next_client_id: AtomicU64::new(1),
            is_unready,
            pauses: Pauses::watch(),
            sentinel,
        }
    }

    /// Sets the scopes of clients without a token. With `None`, the node's setting applies.
    #[must_use]
    pub fn with_anonymous(self, anonymous: Option<Scopes>) -> Self {
        Self { anonymous, ..self }
    }
}

impl Protocol for Resp {
    fn name(&self) -> &'static str {
        "resp"
    }

    fn is_redis(&self) -> bool {
        true
    }

    fn alpn(&self) -> &'static [&'static [u8]] {
        &[]
    }

    fn serve(self: Arc<Self>, client: Client) -> BoxFuture<'static, io::Result<()>> {
        let id = self.next_client_id.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move { connection::serve(&self, client, id).await })
    }
}
