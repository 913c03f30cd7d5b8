//! Webhooks that clients name.

use serde::Deserialize;

/// `webhooks`: news for clients, at addresses that they name.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of webhooks")]
pub struct Webhooks {
    /// Addresses may be private, link-local or of this machine: whoever submits jobs can then have this node post to them.
    pub allow_private: bool,
}
