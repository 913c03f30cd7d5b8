//! The length and pace of a measurement and of its warm-up.

use std::time::Duration;

use super::keys::Users;
use super::workload::{Call, Workload};

/// A bucket returns its unused grant after about two idle seconds. A paced sample must include the cost of that.
const PACED_WARM_UP: Duration = Duration::from_secs(3);

/// With fewer, the start and the end of a phase would dominate the throughput of many connections.
const REQUESTS_PER_CONNECTION_AND_SECOND: u64 = 40;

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
            return Self::paced(per_second, Duration::from_secs(seconds));
        }
        let per_second: u64 = match workload.users {
            Users::Warm(_) | Users::Distinct => return Self::timed(Duration::from_secs(seconds)),
            Users::Visitors { .. } if workload.call == Call::Python => return Self::counted(seconds * 500),
            Users::Uniform(_) | Users::Zipf(_) => 40_000,
            Users::Visitors { .. } if workload.nodes() > 1 => 5_000,
            Users::Visitors { .. } => 10_000,
        };
        Self::counted(seconds * per_second.max(REQUESTS_PER_CONNECTION_AND_SECOND * workload.connections() as u64))
    }

    pub(crate) fn paced(per_second: u32, duration: Duration) -> Self {
        Self { per_second: Some(per_second), ..Self::counted((duration * per_second).as_secs()) }
    }

    pub(crate) fn counted(requests: u64) -> Self {
        Self { requests, duration: Duration::ZERO, per_second: None }
    }

    pub(super) fn timed(duration: Duration) -> Self {
        Self { duration, ..Self::counted(0) }
    }

    /// A fifth of this phase, or [`PACED_WARM_UP`] at its pace, but enough to create the buckets of warm users.
    pub(crate) fn warm_up(self, users: Users) -> Self {
        let warm_users = if let Users::Warm(count) = users { count.into() } else { 0 };
        let requests = self.per_second.map_or(self.requests / 5, |rate| Self::paced(rate, PACED_WARM_UP).requests);
        Self { requests: requests.max(warm_users), duration: self.duration / 5, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::rows::PACED_FIXED_100;

    #[test]
    fn even_the_shortest_paced_sample_follows_three_seconds_at_its_pace() {
        let warm_up = Phase::of(&PACED_FIXED_100, 1).warm_up(PACED_FIXED_100.users);
        assert_eq!((warm_up.requests, warm_up.per_second), (3_000, Some(1_000)));
    }
}
