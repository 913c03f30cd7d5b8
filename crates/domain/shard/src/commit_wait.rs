//! The timeout of a wait for a commit.
//!
//! A disk can pause for much longer than a request's deadline without being broken. A request therefore waits beyond
//! its deadline, up to the commit timeout. Once an entry has been in flight for that long, later requests fail at
//! their deadline.

use tollgate_limiter::ShardTime;

/// The timeouts of a shard at one instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) now: ShardTime,
    pub(crate) deadline_ns: i64,
    pub(crate) commit_timeout_ns: i64,
    pub(crate) write_timeout_ns: i64,
    /// When the entry in flight was proposed.
    pub(crate) proposed_at: Option<ShardTime>,
}

/// One caller's wait for a commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitWait {
    since: ShardTime,
    /// The end of the request's maximum wait.
    wait_until: ShardTime,
}

impl CommitWait {
    /// Starts a wait at `now`.
    pub(crate) fn new(now: ShardTime, wait_until: ShardTime) -> Self {
        Self { since: now, wait_until }
    }

    /// Restarts the timeout after a commit, within the request's maximum wait. A request can need several commits,
    /// which is no sign of overload while each of them is on time.
    pub(crate) fn restart(&mut self, timeouts: Timeouts) {
        self.since = self.since.max(timeouts.now.min(self.wait_until.plus(-timeouts.deadline_ns)));
    }

    pub(crate) fn is_overdue(self, timeouts: Timeouts) -> bool {
        self.end(timeouts) <= timeouts.now
    }

    /// Returns when to check the wait next. The commit timeout can shrink, so that is at least once per deadline.
    pub(crate) fn next_check(self, timeouts: Timeouts) -> ShardTime {
        let soft = self.since.plus(timeouts.deadline_ns);
        if timeouts.now < soft { soft } else { self.end(timeouts).min(timeouts.now.plus(timeouts.deadline_ns)) }
    }

    fn end(self, timeouts: Timeouts) -> ShardTime {
        let stalled_since = timeouts.proposed_at.map_or(self.since, |proposed_at| proposed_at.min(self.since));
        self.since.plus(timeouts.deadline_ns).max(stalled_since.plus(timeouts.commit_timeout_ns))
    }
}
