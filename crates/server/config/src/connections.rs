//! Bounds on the clients of the HTTP API.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `connections`: what clients may hold of a node.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the bounds of connections")]
pub struct Connections {
    /// Most connections in all, 1 to 1000000; fewer if not as many files may be open.
    pub max: usize,
    /// Most connections from one address, 1 to 1000000; `None`: nine tenths of all, for the address may be a proxy's.
    pub max_per_address: Option<usize>,
    /// Longest time without a request, 1 s to 1 day.
    #[serde(deserialize_with = "duration::deserialize")]
    pub idle_timeout: Duration,
    /// Longest time in which a client takes nothing of its response, 1 s to 1 day.
    #[serde(deserialize_with = "duration::deserialize")]
    pub write_timeout: Duration,
    /// Memory of the requests in flight, in MiB: 32, which the largest body needs, to 1000000.
    pub max_in_flight_mb: usize,
}

impl Default for Connections {
    fn default() -> Self {
        Self {
            max: 10_000,
            max_per_address: None,
            // Longer than clients keep theirs (90 s in reqwest and Go), so that none writes to a connection that is being closed.
            idle_timeout: Duration::from_secs(120),
            write_timeout: Duration::from_secs(30),
            max_in_flight_mb: 256,
        }
    }
}

impl Connections {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        let (counts, timeouts) = (1..=1_000_000, Duration::from_secs(1)..=Duration::from_hours(24));
        in_range("max", &self.max, &counts)?;
        in_range("max_per_address", &self.max_per_address.unwrap_or(self.max), &counts)?;
        in_range("idle_timeout", &self.idle_timeout, &timeouts)?;
        in_range("write_timeout", &self.write_timeout, &timeouts)?;
        in_range("max_in_flight_mb", &self.max_in_flight_mb, &(32..=1_000_000))
    }
}
