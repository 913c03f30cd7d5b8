//! The length and pace of a measurement and of its warm-up.

use std::time::Duration;

use super::keys::Users;
use super::workload::{Call, Workload};

/// A phase lasts until both minimums are reached.
#[derive(Clone, Copy)]
pub(crate) struct Phase {
    /// A batch counts as its size.
    pub(crate) requests: u64,
    pub(super) duration: Duration,
    /// The rate of an open loop. With `None`, each connection sends as soon as it has its response.
    pub(super) per_second: Option<u32>,
}

impl Phase {
    /// The measurement of a workload that should take about `seconds`.
    ///
    /// Most workloads send a fixed count. In a fixed time, a faster server would see other shares of new users and of
    /// denials. The counts for each second are about what the slower contender decides on two cores.
    pub(crate) fn of(workload: &Workload, seconds: u64) -> Self {
        if let Some(per_second) = workload.per_second {
            return Self { per_second: Some(per_second), ..Self::counted(seconds * u64::from(per_second)) };
        }
        match workload.users {
            Users::Warm(_) | Users::Distinct => Self::timed(Duration::from_secs(seconds)),
            Users::Uniform(_) | Users::Zipf(_) => Self::counted(seconds * 40_000),
            Users::Visitors(_) if workload.call == Call::Python => Self::counted(seconds * 500),
            Users::Visitors(_) if workload.nodes() > 1 => Self::counted(seconds * 5_000),
            Users::Visitors(_) => Self::counted(seconds * 10_000),
        }
    }

    pub(super) fn counted(requests: u64) -> Self {
        Self { requests, duration: Duration::ZERO, per_second: None }
    }

    pub(super) fn timed(duration: Duration) -> Self {
        Self { duration, ..Self::counted(0) }
    }

    /// A fifth of this phase, but enough to create the buckets of warm users.
    pub(crate) fn warm_up(self, users: Users) -> Self {
        let warm_users = if let Users::Warm(count) = users { count.into() } else { 0 };
        Self { requests: (self.requests / 5).max(warm_users), duration: self.duration / 5, ..self }
    }
}
