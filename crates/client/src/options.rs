//! Client options: deadline, retries, credentials and slices.

use std::path::PathBuf;
use std::time::Duration;

use tollgate_api::Secret;

/// Settings of a [`Client`](crate::Client) or a [`ClusterClient`](crate::ClusterClient).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Deadline of a call, including retries. A request's `wait_ms` is added to it.
    pub deadline: Duration,
    /// Maximum attempts per call; 0 or 1 disables retries. Skipping an unreachable node does not count while an untried
    /// node remains.
    pub attempts: u32,
    /// Maximum delay before the first retry, doubled for each later retry. The actual delay is random up to that
    /// maximum.
    pub backoff: Duration,
    /// PEM file of CA certificates for verifying nodes. Replaces the system roots.
    pub ca_file: Option<PathBuf>,
    /// API token, as printed by `tollgate tokens create`.
    pub token: Option<Secret>,
    /// Enables local decisions from units received in advance, for limits that set `slices`.
    pub slices: bool,
}

impl Default for Options {
    /// Five seconds comfortably outlast an election. Three attempts with backoffs of 50 and 100 ms cover a reconnect,
    /// but not a node restart.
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
