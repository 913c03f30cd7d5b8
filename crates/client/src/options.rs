//! Patience and persistence of a client.

use std::path::PathBuf;
use std::time::Duration;

use tollgate_api::Secret;

/// Settings of a [`Client`](crate::Client) or a [`ClusterClient`](crate::ClusterClient).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Deadline of a call, repeats included, besides the time that a request itself
    /// asks to queue (`wait_ms`).
    pub deadline: Duration,
    /// Most attempts of a call; 1 never repeats, 0 is taken as 1. To pass over a node that cannot be reached is
    /// no try, as long as there is another.
    pub attempts: u32,
    /// Longest pause before the first repeat; it doubles for each further one. The pause is random
    /// below that.
    pub backoff: Duration,
    /// Certificates of the authorities that a node's certificate is checked by, in PEM, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Token by which the node lets the client in, as `tollgate tokens create` prints it.
    pub token: Option<Secret>,
    /// True if the client may decide requests by itself, out of units that it is granted ahead, where a limit has `slices`.
    pub slices: bool,
}

impl Default for Options {
    /// Five seconds outlast an election with room to spare; three attempts with 50 and 100 ms reach
    /// across a restart of the connection, not of the node.
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(5),
            attempts: 3,
            backoff: Duration::from_millis(50),
            ca_file: None,
            token: None,
            slices: true,
        }
    }
}
