//! Delays responses until the changes that they report have committed.

use crate::request::{SettleFailure, ShardResponse, Unavailable, settled_by};
use tollgate_limiter::{Settled, SettlementId, SettlementRecord, ShardTime, State};

/// Responses that wait for the entry in flight or the next entry to commit.
#[derive(Debug)]
pub(crate) struct DeferredReplies<W> {
    in_flight: Vec<DeferredReply<W>>,
    next: Vec<DeferredReply<W>>,
}

/// A response that waits for a commit.
#[derive(Debug)]
pub(crate) struct DeferredReply<W> {
    /// Deadline of the wait. The entry may still commit later, but the caller is not notified.
    until: ShardTime,
    waiter: W,
    deferred: Deferred,
}

/// The change that a response waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Deferred {
    /// A settlement in the next entry, and its effect.
    Settled(Settled),
    /// A duplicate of an uncommitted settlement, with the duplicate's request id. It may be a retry or a competing
    /// request.
    UnderWay(SettlementId, u128, SettlementRecord),
    /// A reset, or the return of a permit.
    Done,
}

impl<W> Default for DeferredReplies<W> {
    fn default() -> Self {
        Self { in_flight: Vec::new(), next: Vec::new() }
    }
}

impl<W> DeferredReplies<W> {
    /// Defers a response until the next entry has committed, at most until `until`.
    pub(crate) fn defer(&mut self, waiter: W, deferred: Deferred, until: ShardTime) {
        self.next.push(DeferredReply { until, waiter, deferred });
    }

    /// True if a response waits for the entry in flight.
    pub(crate) fn is_any_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Marks the responses of the next entry as in flight.
    pub(crate) fn propose(&mut self) {
        debug_assert!(self.in_flight.is_empty(), "responses wait for an entry that is not in flight any more");
        self.in_flight.append(&mut self.next);
    }

    /// Takes the responses of the entry in flight, once it has committed.
    pub(crate) fn take_in_flight(&mut self) -> Vec<DeferredReply<W>> {
        std::mem::take(&mut self.in_flight)
    }

    /// Returns the responses that `state` confirms: those in `committed`, and later ones whose settlement this entry
    /// already contained. Unconfirmed responses wait for the next entry.
    pub(crate) fn committed(&mut self, committed: Vec<DeferredReply<W>>, state: &State) -> Vec<(W, ShardResponse)> {
        let (late, mut due): (Vec<_>, Vec<_>) = committed.into_iter().partition(|reply| reply.waits_for_another(state));
        self.next.extend(late);
        due.extend(self.next.extract_if(.., |reply| reply.is_true(state)));
        due.into_iter().map(|reply| (reply.waiter, reply.deferred.committed())).collect()
    }

    /// Takes the responses past their deadline, as failures.
    pub(crate) fn take_overdue(&mut self, now: ShardTime) -> Vec<(W, ShardResponse)> {
        let is_overdue = |reply: &mut DeferredReply<W>| reply.until <= now;
        let overdue = self.in_flight.extract_if(.., is_overdue).chain(self.next.extract_if(.., is_overdue));
        overdue.map(|reply| (reply.waiter, reply.deferred.lost())).collect()
    }

    /// Takes all responses, once their entries have committed.
    pub(crate) fn take_committed(&mut self) -> Vec<(W, ShardResponse)> {
        self.take_all().map(|reply| (reply.waiter, reply.deferred.committed())).collect()
    }

    /// Takes all responses as failures, because their entries may never commit.
    pub(crate) fn take_lost(&mut self) -> Vec<(W, ShardResponse)> {
        self.take_all().map(|reply| (reply.waiter, reply.deferred.lost())).collect()
    }

    /// The first deadline.
    pub(crate) fn next_end(&self) -> Option<ShardTime> {
        self.in_flight.iter().chain(&self.next).map(|reply| reply.until).min()
    }

    fn take_all(&mut self) -> impl Iterator<Item = DeferredReply<W>> {
        self.in_flight.drain(..).chain(self.next.drain(..))
    }
}

impl<W> DeferredReply<W> {
    /// True if the awaited settlement has not committed yet.
    fn waits_for_another(&self, state: &State) -> bool {
        matches!(self.deferred, Deferred::UnderWay(id, ..) if !state.is_settled(id))
    }

    /// True if the awaited settlement committed in an earlier entry than expected.
    fn is_true(&self, state: &State) -> bool {
        matches!(self.deferred, Deferred::UnderWay(id, ..) if state.is_settled(id))
    }
}

impl Deferred {
    /// The response once the change has committed.
    fn committed(self) -> ShardResponse {
        match self {
            Self::Settled(settled) => Ok::<_, SettleFailure>(settled).into(),
            Self::UnderWay(_, request, record) => settled_by(request, record).into(),
            Self::Done => Ok::<(), Unavailable>(()).into(),
        }
    }

    /// The response if the change may never commit.
    fn lost(self) -> ShardResponse {
        match self {
            Self::Settled(_) | Self::UnderWay(..) => Err::<Settled, SettleFailure>(Unavailable.into()).into(),
            Self::Done => Err::<(), _>(Unavailable).into(),
        }
    }
}
