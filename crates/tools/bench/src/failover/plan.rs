//! The limit and the requests, which are the same on every path.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use crate::traffic::keys::{Keys, Users};
use crate::traffic::workload::{Algorithm, Limit};

/// Users have spent two thirds of their quota after this time, so most exhaust it during or just after the failover.
pub(super) const BEFORE_FAULT: Duration = Duration::from_secs(2);

/// Outlasts a failover of Sentinel.
pub(super) const AFTER_FAULT: Duration = Duration::from_secs(4);

/// A request without a response for this long has failed. Tollgate's clients have the same default.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);

/// What each user may take.
const QUOTA: u64 = 20;

/// It refills no unit during a measurement, and has no window that could end in one.
pub(super) const LIMIT: Limit = Limit {
    name: "quota",
    by: Some("user"),
    algorithm: Algorithm::TokenBucket { burst: QUOTA },
    rate: QUOTA,
    period_seconds: 86_400,
    has_slices: false,
    max_loss: None,
};

/// An open loop: each request is sent when it is due, however many others are in flight.
#[derive(Serialize)]
pub(super) struct Plan {
    pub(super) per_second: u32,
    /// The user of each request.
    pub(super) users: Vec<String>,
}

impl Plan {
    /// The average user requests twice the quota, so a limiter that forgets usage admits too much.
    pub(super) fn new(per_second: u32) -> Self {
        let requests = u64::from(per_second) * (BEFORE_FAULT + AFTER_FAULT).as_secs();
        let mut keys = Keys::new(Users::Uniform(requests.div_ceil(2 * QUOTA) as u32));
        Self { per_second, users: (0..requests).map(|_| format!("visitor{}", keys.draw())).collect() }
    }

    pub(super) fn user_count(&self) -> usize {
        self.users.iter().collect::<BTreeSet<_>>().len()
    }

    /// The time from the start of the load until a request is due.
    pub(super) fn due(&self, request: usize) -> Duration {
        Duration::from_secs(request as u64) / self.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearly_all_users_exhaust_their_quota_after_the_fault() {
        let plan = Plan::new(500);
        let exhausted = |requests: &[String]| {
            let is_exhausted = |user: &&String| requests.iter().filter(|each| each == user).count() as u64 > QUOTA;
            requests.iter().collect::<BTreeSet<_>>().into_iter().filter(is_exhausted).count()
        };
        assert_eq!((plan.user_count(), plan.due(1_000)), (75, BEFORE_FAULT));
        assert!(exhausted(&plan.users[..1_000]) < 15);
        assert!(exhausted(&plan.users) > 70);
    }
}
