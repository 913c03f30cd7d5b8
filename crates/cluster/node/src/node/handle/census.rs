//! Facts that the node has learned from check-ins with its peers.

use tollgate_peers::census::Census;

use super::Node;

impl Node {
    /// Returns the Unix time in milliseconds on which a majority of nodes agrees, if there is one.
    pub fn agreed_wall_ms(&self) -> Option<i64> {
        let lead_ns = self.census.agreement().wall_lead_ns?;
        Some(self.environment().clock.mono_ns().saturating_add(lead_ns) / 1_000_000)
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }
}
