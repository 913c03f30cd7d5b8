//! Lets each node act as a Redis Sentinel, so that clients find a ready node without a load balancer.
//!
//! Every node serves every key, so the sentinels need not agree. A ready node names itself as the master, because it
//! knows an address at which the client has reached it. A node that is not ready names a ready peer. There are no
//! replicas, so clients read from the master.
//!
//! Clients rarely send a password to a sentinel, so these commands need none. They show only the service names and the
//! addresses of the Redis ports.

mod client;
mod endpoint;
mod roster;
mod subscriptions;
mod visits;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;
use tollgate_api_service::ApiService;

pub(crate) use self::client::{NoMaster, SentinelClient};
pub use self::endpoint::Endpoint;
use self::roster::Roster;
use self::visits::Visits;

/// The service names that need no configuration. The first is that of Redis's example configuration.
const DEFAULT_NAMES: [&str; 2] = ["mymaster", "tollgate"];

/// What a node tells Sentinel clients about itself.
pub struct SentinelOptions {
    /// The bound address of the Redis port.
    pub bound: SocketAddr,
    /// The address at which clients reach that port, if it is configured.
    pub advertised: Option<Endpoint>,
    /// The service names to list besides the default ones.
    pub names: Vec<String>,
}

/// The state that the Sentinel clients of a node share.
pub(crate) struct Sentinel {
    options: SentinelOptions,
    roster: Roster,
    visits: Visits,
}

impl Sentinel {
    pub(crate) fn start(
        api_service: &Arc<ApiService>,
        mut options: SentinelOptions,
        is_unready: watch::Receiver<bool>,
    ) -> Self {
        options.names.extend(DEFAULT_NAMES.map(str::to_owned));
        options.names.sort_unstable();
        options.names.dedup();
        Self { roster: Roster::start(api_service, &options, is_unready), options, visits: Visits::new() }
    }
}
