//! Fallback policies for when the cluster is unavailable.

/// How to handle a request when the cluster does not decide it in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fallback {
    /// Enforces the last known limits and usage in this process, so `n` processes admit up to `n` times the remaining
    /// units. A process that has never reached the cluster applies only its inline limits.
    #[default]
    Local,
    /// All requests are allowed.
    Allow,
    /// All requests are denied, with status 503 or the gRPC status `UNAVAILABLE`.
    Deny,
}
