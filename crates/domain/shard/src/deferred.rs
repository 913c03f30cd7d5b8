//! Responses that are sent when a commit has made them true.

use crate::request::{SettleFailure, ShardResponse, Unavailable, settled_by};
use tollgate_limiter::{Settled, SettlementId, SettlementRecord, ShardTime, State};

/// Responses that wait for a commit: for that of the entry in flight, and of the next.
#[derive(Debug)]
pub(crate) struct DeferredReplies<W> {
    in_flight: Vec<DeferredReply<W>>,
    next: Vec<DeferredReply<W>>,
}

/// A response that waits for a commit.
#[derive(Debug)]
pub(crate) struct DeferredReply<W> {
    /// Deadline of the wait. After it the entry may still commit, but nobody is told.
    until: ShardTime,
    waiter: W,
    deferred: Deferred,
}

/// Change that is to be committed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Deferred {
    /// A settlement that stands in the next entry, and its effect.
    Settled(Settled),
    /// A settlement that is under way, asked for again by the request with this number, or by another one.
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

    /// The next entry is proposed.
    pub(crate) fn propose(&mut self) {
        debug_assert!(self.in_flight.is_empty(), "responses wait for an entry that is not in flight any more");
        self.in_flight.append(&mut self.next);
    }

    /// Takes those that wait for the entry in flight, which has committed.
    pub(crate) fn take_in_flight(&mut self) -> Vec<DeferredReply<W>> {
        std::mem::take(&mut self.in_flight)
    }

    /// The responses that are true in `state`: of those `committed`, and of others whose settlement stood in this entry already. One that
    /// is not waits for the next entry.
    pub(crate) fn committed(&mut self, committed: Vec<DeferredReply<W>>, state: &State) -> Vec<(W, ShardResponse)> {
        let (late, mut due): (Vec<_>, Vec<_>) = committed.into_iter().partition(|reply| reply.waits_for_another(state));
        self.next.extend(late);
        due.extend(self.next.extract_if(.., |reply| reply.is_true(state)));
        due.into_iter().map(|reply| (reply.waiter, reply.deferred.committed())).collect()
    }

    /// Takes those that have waited as long as they may.
    pub(crate) fn take_overdue(&mut self, now: ShardTime) -> Vec<(W, ShardResponse)> {
        let is_overdue = |reply: &mut DeferredReply<W>| reply.until <= now;
        let overdue = self.in_flight.extract_if(.., is_overdue).chain(self.next.extract_if(.., is_overdue));
        overdue.map(|reply| (reply.waiter, reply.deferred.lost())).collect()
    }

    /// Takes all, whose entries are committed.
    pub(crate) fn take_committed(&mut self) -> Vec<(W, ShardResponse)> {
        self.take_all().map(|reply| (reply.waiter, reply.deferred.committed())).collect()
    }

    /// Takes all, whose entries may never be committed.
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
    /// True if an entry that was committed is not the one that it waits for.
    fn waits_for_another(&self, state: &State) -> bool {
        matches!(self.deferred, Deferred::UnderWay(id, ..) if !state.is_settled(id))
    }

    /// True if an earlier entry than expected has made it true.
    fn is_true(&self, state: &State) -> bool {
        matches!(self.deferred, Deferred::UnderWay(id, ..) if state.is_settled(id))
    }
}

impl Deferred {
    /// The response once it is committed.
    fn committed(self) -> ShardResponse {
        match self {
            Self::Settled(settled) => Ok::<_, SettleFailure>(settled).into(),
            Self::UnderWay(_, request, record) => settled_by(request, record).into(),
            Self::Done => Ok::<(), Unavailable>(()).into(),
        }
    }

    /// The response where it may never be committed.
    fn lost(self) -> ShardResponse {
        match self {
            Self::Settled(_) | Self::UnderWay(..) => Err::<Settled, SettleFailure>(Unavailable.into()).into(),
            Self::Done => Err::<(), _>(Unavailable).into(),
        }
    }
}
