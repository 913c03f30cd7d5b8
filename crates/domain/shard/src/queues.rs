//! Per-bucket FIFO queues of requests that wait for capacity.
//!
//! # Invariants
//!
//! - Every queue is non-empty, and has exactly one wake-up time in `turns`.
//! - Every queued request has exactly one entry in `deadlines`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tollgate_limiter::{BucketId, Planted, ShardTime};

use crate::seniority::Arrival;

/// Maximum queue length per bucket. Further requests are denied immediately. Queued requests count toward the shard's
/// in-flight limit, so this keeps one bucket from exhausting it.
pub const MAX_QUEUED: usize = 1_024;

/// The queued requests of a shard.
///
/// A request is not charged while it waits, and gets an ordinary decision at its turn. A bucket admits requests in
/// arrival order, and no request bypasses its queue.
#[derive(Debug)]
pub(crate) struct Queues<W> {
    by_bucket: BTreeMap<BucketId, Queue<W>>,
    /// The next wake-up time of each queue.
    turns: BTreeSet<(ShardTime, BucketId)>,
    /// Each request's deadline, bucket and number.
    deadlines: BTreeSet<(ShardTime, BucketId, u64)>,
    /// The number of the latest entry.
    last_number: u64,
}

#[derive(Debug)]
struct Queue<W> {
    entries: VecDeque<Entry<W>>,
    /// Total requested units.
    units: u64,
    turn: ShardTime,
}

impl<W> Queue<W> {
    fn empty(turn: ShardTime) -> Self {
        Self { entries: VecDeque::new(), units: 0, turn }
    }

    /// Returns the index that a new request would get. A full queue has no position but its end.
    fn index_for(&self, arrival: Arrival) -> usize {
        if self.entries.len() >= MAX_QUEUED || Planted::SeniorityIgnored.is_made() {
            return self.entries.len();
        }
        arrival.index_in(self.entries.iter().map(|entry| entry.arrival))
    }
}

/// A waiting request.
#[derive(Debug)]
struct Entry<W> {
    /// Identifies the entry in the deadlines.
    number: u64,
    units: u64,
    until: ShardTime,
    arrival: Arrival,
    request: W,
}

/// A position in a bucket's queue.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct QueuePosition {
    /// Total units of the requests ahead.
    pub(crate) units: u64,
    /// Number of requests ahead.
    pub(crate) requests: usize,
}

impl QueuePosition {
    /// The front of the queue.
    pub(crate) const HEAD: Self = Self { units: 0, requests: 0 };
}

/// A request as it joins or leaves a queue.
#[derive(Debug)]
pub(crate) struct QueuedRequest<W> {
    /// The bucket.
    pub(crate) bucket: BucketId,
    /// Requested units.
    pub(crate) units: u64,
    /// Deadline of the wait.
    pub(crate) until: ShardTime,
    /// When the request reached the cluster.
    pub(crate) arrival: Arrival,
    /// The request.
    pub(crate) request: W,
}

impl<W> Default for Queues<W> {
    fn default() -> Self {
        Self { by_bucket: BTreeMap::new(), turns: BTreeSet::new(), deadlines: BTreeSet::new(), last_number: 0 }
    }
}

impl<W> Queues<W> {
    /// Returns the position behind all requests in a bucket's queue.
    pub(crate) fn next_position(&self, bucket: BucketId) -> QueuePosition {
        let queue = self.by_bucket.get(&bucket);
        queue.map_or(QueuePosition::HEAD, |queue| QueuePosition { units: queue.units, requests: queue.entries.len() })
    }

    /// Returns the position that a request would get in a bucket's queue, given its arrival.
    pub(crate) fn position_of(&self, bucket: BucketId, arrival: Arrival) -> QueuePosition {
        let Some(queue) = self.by_bucket.get(&bucket) else { return QueuePosition::HEAD };
        let requests = queue.index_for(arrival);
        let behind = queue.entries.range(requests..).fold(0, |units: u64, entry| units.saturating_add(entry.units));
        QueuePosition { units: queue.units.saturating_sub(behind), requests }
    }

    /// Adds a request to its bucket's queue, behind all earlier ones. If there are none, the queue wakes at `turn`.
    pub(crate) fn join(&mut self, queued: QueuedRequest<W>, turn: ShardTime) {
        let index = self.by_bucket.get(&queued.bucket).map_or(0, |queue| queue.index_for(queued.arrival));
        self.insert(index, queued, turn);
    }

    /// Puts a request that cannot pass yet back at the head of its queue, which then wakes at `turn`.
    pub(crate) fn rejoin(&mut self, queued: QueuedRequest<W>, turn: ShardTime) {
        self.insert(0, queued, turn);
    }

    fn insert(&mut self, index: usize, queued: QueuedRequest<W>, turn: ShardTime) {
        let QueuedRequest { bucket, units, until, arrival, request } = queued;
        let queue = self.by_bucket.entry(bucket).or_insert_with(|| Queue::empty(turn));
        if index == 0 {
            self.turns.remove(&(queue.turn, bucket));
            self.turns.insert((turn, bucket));
            queue.turn = turn;
        }
        self.last_number += 1;
        queue.units = queue.units.saturating_add(units);
        queue.entries.insert(index, Entry { number: self.last_number, units, until, arrival, request });
        self.deadlines.insert((until, bucket, self.last_number));
    }

    /// Wakes a bucket's queue now, because the bucket may have capacity again.
    pub(crate) fn wake(&mut self, bucket: BucketId, now: ShardTime) {
        if let Some(queue) = self.by_bucket.get_mut(&bucket) {
            self.turns.remove(&(queue.turn, bucket));
            queue.turn = queue.turn.min(now);
            self.turns.insert((queue.turn, bucket));
        }
    }

    /// Wakes all queues now, after the limits have changed.
    pub(crate) fn wake_all(&mut self, now: ShardTime) {
        let buckets: Vec<_> = self.by_bucket.keys().copied().collect();
        buckets.into_iter().for_each(|bucket| self.wake(bucket, now));
    }

    /// Returns all requests, by bucket and in queue order.
    pub(crate) fn into_requests(self) -> impl Iterator<Item = W> {
        self.by_bucket.into_values().flat_map(|queue| queue.entries).map(|entry| entry.request)
    }

    /// Returns the earliest wake-up time or request deadline.
    pub(crate) fn next_turn(&self) -> Option<ShardTime> {
        let turn = self.turns.first().map(|(turn, ..)| *turn);
        let deadline = self.deadlines.first().map(|(until, ..)| *until);
        turn.into_iter().chain(deadline).min()
    }

    /// Takes a request that has reached its deadline at `now`, from any queue position.
    pub(crate) fn take_expired(&mut self, now: ShardTime) -> Option<QueuedRequest<W>> {
        let (_, bucket, number) = self.deadlines.first().copied().filter(|(until, ..)| *until <= now)?;
        let queue = self.by_bucket.get(&bucket).expect("every deadline belongs to a queue");
        let position = queue.entries.iter().position(|entry| entry.number == number);
        Some(self.take(bucket, position.expect("every deadline belongs to a request")))
    }

    /// Takes a bucket's cancelled requests, from any queue position.
    pub(crate) fn take_cancelled(&mut self, bucket: BucketId, has_cancelled: impl Fn(&W) -> bool) -> Vec<W> {
        let queue = self.by_bucket.get(&bucket);
        let entries = queue.into_iter().flat_map(|queue| queue.entries.iter().enumerate());
        let positions: Vec<usize> =
            entries.filter(|(_, entry)| has_cancelled(&entry.request)).map(|(position, _)| position).collect();

        // Remove from the back, so that the remaining indexes stay valid.
        positions.into_iter().rev().map(|position| self.take(bucket, position).request).collect()
    }

    /// Length of the longest queue.
    pub(crate) fn longest(&self) -> usize {
        self.by_bucket.values().map(|queue| queue.entries.len()).max().unwrap_or(0)
    }

    /// Buckets that have a queue.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = BucketId> + '_ {
        self.by_bucket.keys().copied()
    }

    /// A bucket's queued requests, in order.
    pub(crate) fn requests_mut(&mut self, bucket: BucketId) -> impl Iterator<Item = &mut W> {
        let queue = self.by_bucket.get_mut(&bucket);
        queue.into_iter().flat_map(|queue| queue.entries.iter_mut().map(|entry| &mut entry.request))
    }

    /// Takes the head of the queue whose turn came first, if that is not after `now`.
    pub(crate) fn take_due(&mut self, now: ShardTime) -> Option<QueuedRequest<W>> {
        let (_, bucket) = self.turns.first().copied().filter(|(turn, ..)| *turn <= now)?;
        Some(self.take(bucket, 0))
    }

    fn take(&mut self, bucket: BucketId, position: usize) -> QueuedRequest<W> {
        let queue = self.by_bucket.get_mut(&bucket).expect("the bucket has a queue");
        let taken = queue.entries.remove(position).expect("the position is within the queue");
        queue.units = queue.units.saturating_sub(taken.units);
        if queue.entries.is_empty() {
            self.turns.remove(&(queue.turn, bucket));
            self.by_bucket.remove(&bucket);
        }
        let Entry { number, units, until, arrival, request } = taken;
        self.deadlines.remove(&(until, bucket, number));
        QueuedRequest { bucket, units, until, arrival, request }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seniority::{Seniority, Ticket};
    use tollgate_limiter::{Key, LimitId};

    fn bucket(number: u128) -> BucketId {
        BucketId::new(LimitId(1), Key::from_bits(number))
    }

    fn at(ns: i64) -> ShardTime {
        ShardTime::from_nanos(ns)
    }

    fn queued(number: u128, request: &'static str) -> QueuedRequest<&'static str> {
        QueuedRequest {
            bucket: bucket(number),
            units: 1,
            until: at(1_000),
            arrival: Arrival::new(at(0), None),
            request,
        }
    }

    fn due(queues: &mut Queues<&'static str>, now: i64) -> Vec<&'static str> {
        std::iter::from_fn(|| queues.take_due(at(now)).map(|turn| turn.request)).collect()
    }

    #[test]
    fn requests_are_served_in_arrival_order() {
        let mut queues = Queues::default();
        for (bucket, request) in [(1, "a"), (2, "x"), (1, "b"), (1, "c")] {
            queues.join(queued(bucket, request), at(if bucket == 1 { 10 } else { 5 }));
        }
        assert_eq!(queues.next_position(bucket(1)), QueuePosition { units: 3, requests: 3 });
        assert_eq!(due(&mut queues, 4), Vec::<&str>::new());
        assert_eq!(due(&mut queues, 5), ["x"]);
        assert_eq!(due(&mut queues, 10), ["a", "b", "c"]);
        assert_eq!(queues.next_turn(), None);
    }

    #[test]
    fn a_senior_request_goes_ahead_unless_the_queue_is_full() {
        let senior =
            Arrival::new(at(0), Some(Seniority { ticket: Ticket { incarnation: 1, number: 1 }, waited_ns: 5 }));
        let mut queues = Queues::default();
        queues.join(queued(1, "b"), at(20));
        assert_eq!(queues.position_of(bucket(1), senior), QueuePosition::HEAD);
        queues.join(QueuedRequest { arrival: senior, ..queued(1, "a") }, at(10));
        assert_eq!(due(&mut queues, 10), ["a", "b"], "the new head sets the turn");

        (0..MAX_QUEUED).for_each(|_| queues.join(queued(1, "b"), at(20)));
        assert_eq!(queues.position_of(bucket(1), senior).requests, MAX_QUEUED);
    }

    #[test]
    fn a_request_that_rejoins_keeps_its_position() {
        let mut queues = Queues::default();
        queues.join(queued(1, "a"), at(10));
        queues.join(queued(1, "b"), at(10));
        let head = queues.take_due(at(10)).expect("it is due");
        queues.rejoin(head, at(20));
        assert_eq!(due(&mut queues, 19), Vec::<&str>::new());
        assert_eq!(due(&mut queues, 20), ["a", "b"]);
    }

    #[test]
    fn a_request_leaves_the_queue_at_its_deadline() {
        let mut queues = Queues::default();
        for (request, until) in [("a", 900), ("b", 50), ("c", 70), ("d", 800)] {
            queues.join(QueuedRequest { until: at(until), ..queued(1, request) }, at(500));
        }
        assert_eq!(queues.next_turn(), Some(at(50)));
        assert!(queues.take_expired(at(49)).is_none());
        let expired: Vec<_> = std::iter::from_fn(|| queues.take_expired(at(70)).map(|turn| turn.request)).collect();
        assert_eq!(expired, ["b", "c"]);
        assert_eq!(queues.next_position(bucket(1)), QueuePosition { units: 2, requests: 2 });
        assert_eq!(due(&mut queues, 500), ["a", "d"]);
        assert_eq!(queues.next_turn(), None, "nothing is left of them");
    }

    #[test]
    fn cancelled_requests_free_their_positions() {
        let mut queues = Queues::default();
        for request in ["a", "b", "c", "d"] {
            queues.join(queued(1, request), at(10));
        }

        let first = bucket(1);
        let cancelled = queues.take_cancelled(first, |request| matches!(*request, "a" | "c"));
        assert_eq!(cancelled, ["c", "a"]);
        assert_eq!(queues.next_position(first), QueuePosition { units: 2, requests: 2 });
        assert_eq!(queues.take_cancelled(bucket(2), |_| true), Vec::<&str>::new());
        assert_eq!(due(&mut queues, 10), ["b", "d"]);
        queues.join(queued(1, "e"), at(10));
        assert_eq!(queues.take_cancelled(first, |_| true), ["e"]);
        assert_eq!(queues.next_turn(), None, "nothing is left of them");
    }

    #[test]
    fn a_woken_queue_is_due_immediately() {
        let mut queues = Queues::default();
        queues.join(queued(1, "a"), at(1_000));
        queues.join(queued(2, "b"), at(1_000));
        queues.wake(bucket(1), at(7));
        assert_eq!(queues.next_turn(), Some(at(7)));
        assert_eq!(due(&mut queues, 7), ["a"]);
        queues.wake_all(at(8));
        assert_eq!(due(&mut queues, 8), ["b"]);
    }
}
