//! Distinguishes a leader election from an outage, without clock or network.

use std::time::Duration;

use tokio::time::Instant;
use tollgate_client::Error;

/// Time for which failures may be due to an election. One takes 1 to 3 s.
pub(crate) const ELECTION: Duration = Duration::from_secs(4);
/// Time without a failure that ends a series. A success alone does not: other shards serve during an election.
pub(crate) const QUIET: Duration = Duration::from_secs(2);
/// Delay between retries during an election.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of retries after a lost response. Each may charge the request again.
const MAX_RESENDS: u32 = 3;

/// Retry state of one request.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    has_other_nodes: bool,
    expects_leader: bool,
    lost: u32,
}

/// Next step for a request that the cluster failed to decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send it again.
    Retry,
    /// It cannot wait for the election to end, and must not be admitted uncounted.
    GiveUp,
    /// The cluster is unavailable.
    FallBack,
}

impl Failover {
    /// The state of a request to a cluster with this many known nodes.
    pub(crate) fn new(nodes: usize) -> Self {
        Self { has_other_nodes: nodes > 1, ..Self::default() }
    }

    /// Chooses the next step after a failure that is recent enough to be an election.
    pub(crate) fn after(&mut self, error: &Error, has_time: bool) -> Action {
        match error {
            Error::Refused(problem) if problem.status == 503 => self.expects_leader = true,
            // A load balancer may still reach other nodes.
            Error::Garbled { status: 502..=504, .. } => self.expects_leader = true,
            Error::Interrupted { .. } | Error::Deadline { .. } => {
                self.expects_leader |= self.has_other_nodes;
                self.lost += 1;
            }
            _ => return Action::FallBack,
        }

        // Behind a load balancer, a new connection to the same address may reach another node.
        let may_succeed = self.expects_leader || matches!(error, Error::Interrupted { .. });
        if may_succeed && has_time && self.lost <= MAX_RESENDS {
            Action::Retry
        } else if self.expects_leader {
            Action::GiveUp
        } else {
            Action::FallBack
        }
    }
}

/// The current series of failures. Only its first seconds can be an election.
#[derive(Debug, Default)]
pub(crate) struct FailureSeries {
    /// Times of the first and the last failure.
    span: Option<(Instant, Instant)>,
    last_success: Option<Instant>,
}

impl FailureSeries {
    /// Records a failure. Returns true if it does not yet show an outage.
    pub(crate) fn fail(&mut self, error: &Error, now: Instant) -> bool {
        let ongoing = self.span.filter(|(_, last)| self.last_success < Some(*last) || now - *last < QUIET);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.span = Some((first, now));

        // One node may hang for any length of time while the others decide.
        let is_lost = matches!(error, Error::Interrupted { .. } | Error::Deadline { .. });
        now - first < ELECTION || (is_lost && self.last_success.is_some_and(|success| now - success < ELECTION))
    }

    /// Records a decision of the cluster.
    pub(crate) fn succeed(&mut self, now: Instant) {
        self.last_success = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use tollgate_api::Problem;

    use super::Action::{FallBack, GiveUp, Retry};
    use super::*;

    #[test]
    fn a_request_is_retried_only_if_another_leader_may_decide_it() {
        let timeout = Error::Deadline { url: String::new(), deadline_ms: 1 };
        for (error, nodes, expected) in [
            (Error::Refused(Problem::new(503, "", "")), 1, [Retry, Retry, Retry, GiveUp]),
            (Error::Garbled { status: 502, problem: String::new() }, 1, [Retry, Retry, Retry, GiveUp]),
            (Error::Interrupted { url: String::new(), problem: String::new() }, 1, [Retry, Retry, Retry, FallBack]),
            (Error::Connect { url: String::new(), problem: String::new() }, 3, [FallBack; 4]),
            (timeout.clone(), 3, [Retry, Retry, Retry, GiveUp]),
            (timeout, 1, [FallBack; 4]),
        ] {
            let mut failover = Failover::new(nodes);
            assert_eq!([true, true, true, false].map(|has_time| failover.after(&error, has_time)), expected, "{error}");
        }
    }

    #[test]
    fn a_series_of_failures_ends_after_a_success_and_a_quiet_period() {
        let (mut series, start) = (FailureSeries::default(), Instant::now());
        let unserved = Error::Refused(Problem::new(503, "", ""));
        let timeout = Error::Deadline { url: String::new(), deadline_ms: 1 };
        for (second, error, after_success, may_retry) in [
            (0, &unserved, false, true),
            (3, &unserved, false, true),
            (4, &unserved, true, false),
            (5, &timeout, false, true),
            (60, &timeout, false, false),
            (62, &unserved, true, true),
        ] {
            let now = start + Duration::from_secs(second);
            if after_success {
                series.succeed(now);
            }
            assert_eq!(series.fail(error, now), may_retry, "at {second} s");
        }
    }
}
