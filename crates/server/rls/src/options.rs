//! The settings of the service.

use tollgate_auth::Scopes;
use tollgate_limiter::OnUnavailable;

/// Settings that apply to all rules.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Several files may define one domain.
    pub merge_domains: bool,
    /// The overall code is always `OK`. The statuses of the descriptors are unchanged.
    pub shadow_mode: bool,
    /// Every descriptor that is not `unlimited` is a quota.
    pub quota_mode: bool,
    /// Usage above this share of a limit is near the limit, from 0 to 1.
    pub near_limit_ratio: f32,
    /// Responses ask Envoy to add three headers that describe the tightest limit.
    pub response_headers: bool,
    /// Name of the header for the requests per unit.
    pub limit_header: String,
    /// Name of the header for the remaining requests.
    pub remaining_header: String,
    /// Name of the header for the seconds until the reset.
    pub reset_header: String,
    /// Responses carry dynamic metadata.
    pub dynamic_metadata: bool,
    /// Fallback without a quorum. `Deny` returns `UNAVAILABLE`, so that Envoy's failure mode applies.
    pub on_unavailable: OnUnavailable,
    /// The scopes of gRPC clients without a token; `None` for those of the node.
    pub anonymous: Option<Scopes>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            merge_domains: false,
            shadow_mode: false,
            quota_mode: false,
            near_limit_ratio: 0.8,
            response_headers: false,
            limit_header: "RateLimit-Limit".to_owned(),
            remaining_header: "RateLimit-Remaining".to_owned(),
            reset_header: "RateLimit-Reset".to_owned(),
            dynamic_metadata: false,
            on_unavailable: OnUnavailable::Deny,
            anonymous: None,
        }
    }
}
