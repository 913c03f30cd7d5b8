//! Fallbacks while no node answers.

/// Fallback for requests that no node of Tollgate decides in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fallback {
    /// This process continues from the last known limits and usage, so `n` processes admit up to `n` times what was left.
    /// A process that has never reached the cluster applies only its inline limits.
    #[default]
    Local,
    /// All requests are allowed.
    Allow,
    /// All requests are denied, with status 503 or the gRPC status `UNAVAILABLE`.
    Deny,
}
