//! The `webhooks` section.

use serde::Deserialize;

/// Completion webhooks of batch jobs.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of webhook settings")]
pub struct Webhooks {
    /// Whether webhook URLs may point to private, link-local or loopback addresses. If enabled, any client that submits
    /// jobs can make this node send requests to your internal network. Default: `false`.
    pub allow_private: bool,
}
