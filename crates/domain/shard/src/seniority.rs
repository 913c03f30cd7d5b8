//! Orders queued requests by their arrival at the cluster, so that a change of the leader does not reorder them.
//!
//! A queue exists only in its leader's memory. When the leadership ends, the routers send their requests to the next
//! leader, where they arrive in any order.

use serde::{Deserialize, Serialize};
use tollgate_limiter::ShardTime;

/// How long a new leader delays the requests that may wait, in nanoseconds on a local network. The requests of its
/// predecessor's queues return within this time, and the first of them would otherwise take the turn of an earlier one.
const REGROUP_NS: i64 = 150_000_000;

/// The round trips that such a request needs to notice the new leader, give up the old one, and return.
const REGROUP_ROUND_TRIPS: i64 = 6;

/// The time in which rejected requests return to their queues.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Regrouping {
    /// The leader has rejected queued requests for lack of a lease. The time begins once it has one again.
    Due,
    /// No request with seniority is admitted before this time.
    Until(ShardTime),
}

impl Regrouping {
    /// Begins at `now`.
    pub(crate) fn new(now: ShardTime, round_trip_ns: i64) -> Self {
        Self::Until(now.plus(REGROUP_NS.saturating_add(round_trip_ns.saturating_mul(REGROUP_ROUND_TRIPS))))
    }

    /// Begins at `now` if it is due.
    pub(crate) fn begin_if_due(&mut self, now: ShardTime, round_trip_ns: i64) {
        if matches!(self, Self::Due) {
            *self = Self::new(now, round_trip_ns);
        }
    }

    /// Returns its end, if it has begun and not ended.
    pub(crate) fn end(self, now: ShardTime) -> Option<ShardTime> {
        match self {
            Self::Until(end) if now < end => Some(end),
            Self::Until(_) | Self::Due => None,
        }
    }
}

/// Numbers the requests of one router in the order of their arrival.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Ticket {
    /// Identity of the router's process.
    pub incarnation: u64,
    /// Sequence number within that process.
    pub number: u64,
}

/// A request's claim to a position in a queue.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Seniority {
    /// Its order among the requests of its router.
    pub ticket: Ticket,
    /// The time since it reached its router, in nanoseconds.
    pub waited_ns: i64,
}

/// When a request reached the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// The time on the shard's clock. It is late by the request's transit to the leader, which varies.
    at: ShardTime,
    /// `None` if the router sent no seniority.
    ticket: Option<Ticket>,
}

impl Arrival {
    /// The arrival of a request that reaches the leader at `now`.
    pub(crate) fn new(now: ShardTime, seniority: Option<Seniority>) -> Self {
        let waited_ns = seniority.map_or(0, |seniority| seniority.waited_ns.max(0));
        Self { at: now.plus(-waited_ns), ticket: seniority.map(|seniority| seniority.ticket) }
    }

    pub(crate) fn has_seniority(self) -> bool {
        self.ticket.is_some()
    }

    /// Returns the number of requests in `queue` that stay ahead of this one. Tickets order the requests of one router
    /// exactly, and times order the others. A request without seniority goes last.
    pub(crate) fn index_in(self, queue: impl ExactSizeIterator<Item = Self> + DoubleEndedIterator) -> usize {
        let mut first_later = queue.len();
        let Some(ticket) = self.ticket else { return first_later };
        for (index, other) in queue.enumerate().rev() {
            match other.ticket.filter(|other| other.incarnation == ticket.incarnation) {
                Some(other) if other.number < ticket.number => break,
                None if other.at <= self.at => {}
                Some(_) | None => first_later = index,
            }
        }
        first_later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival((incarnation, number, at): (u64, u64, i64)) -> Arrival {
        Arrival { at: ShardTime::from_nanos(at), ticket: (incarnation > 0).then_some(Ticket { incarnation, number }) }
    }

    #[test]
    fn tickets_order_the_requests_of_one_router_and_times_order_the_others() {
        let queue = [(1, 5, 10), (2, 9, 20), (1, 7, 30), (0, 0, 40)];
        for (claim, request, expected) in [
            ("the earliest", (3, 1, 5), 0),
            ("between two times", (3, 1, 25), 2),
            ("behind an equal time", (3, 1, 20), 2),
            ("the latest", (3, 1, 50), 4),
            ("ahead of a later ticket, despite a slow transit", (1, 4, 50), 0),
            ("between two tickets, by its time", (1, 6, 15), 1),
            ("behind an earlier ticket, which had a slow transit", (1, 8, 15), 3),
            ("without seniority", (0, 0, 5), 4),
        ] {
            assert_eq!(arrival(request).index_in(queue.into_iter().map(arrival)), expected, "{claim}");
        }
    }
}
