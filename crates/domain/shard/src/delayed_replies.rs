//! Delays responses until the changes that they report have committed.
//!
//! # Invariants
//!
//! - A new response joins the next entry, because the entry in flight does not carry its change. Only the duplicate of a
//!   settlement can be released earlier, once the replicated state has that settlement.
//! - Responses wait for at most one entry in flight.

use tollgate_counters::Reply;
use tollgate_limiter::{BucketStatus, Planted, Settled, SettlementId, SettlementRecord, ShardTime, State};

use crate::commit_wait::{CommitWait, Timeouts};
use crate::requester::{Requester, Waiter, has_cancelled};
use crate::response::{BucketResult, CountFailure, SettleFailure, ShardResponse, Unavailable, settled_by};

/// Responses that wait for the entry in flight or the next entry to commit.
#[derive(Debug)]
pub(crate) struct DelayedReplies<W> {
    in_flight: Vec<DelayedReply<W>>,
    next: Vec<DelayedReply<W>>,
}

/// A response that waits for a commit.
#[derive(Debug)]
pub(crate) struct DelayedReply<W> {
    /// After a timeout the entry may still commit, but the caller is not notified.
    wait: CommitWait,
    pub(crate) waiter: W,
    pub(crate) content: ReplyContent,
}

/// The change that a delayed response reports.
#[derive(Clone, Debug)]
pub(crate) enum ReplyContent {
    /// An admission at one bucket.
    Acquired(BucketResult),
    /// The admission of a whole request.
    AcquiredAll(Vec<BucketResult>),
    /// The admissions of a local thread, which has their receipts.
    DirectCharges,
    /// A settlement in the next entry, and its effect.
    Settled(Settled),
    /// A duplicate of an uncommitted settlement, with the duplicate's request id. It may be a retry or a competing
    /// request.
    DuplicateSettlement(SettlementId, u128, SettlementRecord),
    /// A refund without a receipt. It is reported even if its commit fails, because a retry would refund again.
    Credited { status: BucketStatus, has_stale_denials: bool },
    /// A reset, or the return of a permit.
    Done,
    /// The replies of a step on counters.
    Counted(Vec<Reply>),
}

impl<W> Default for DelayedReplies<W> {
    fn default() -> Self {
        Self { in_flight: Vec::new(), next: Vec::new() }
    }
}

impl<W: Waiter> DelayedReplies<W> {
    /// Delays a response until the next entry has committed.
    pub(crate) fn delay(&mut self, waiter: W, content: ReplyContent, wait: CommitWait) {
        let is_planted = Planted::ReportedWithEarlierEntry.is_made() && content.is_charge()
            || Planted::CountedWithEarlierEntry.is_made() && content.is_count();
        let is_early = is_planted && self.is_any_in_flight();
        if is_early { &mut self.in_flight } else { &mut self.next }.push(DelayedReply { wait, waiter, content });
    }

    /// True if a response waits for the entry in flight.
    pub(crate) fn is_any_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.next.is_empty()
    }

    /// Returns whether a response to this requester is delayed.
    pub(crate) fn contains(&self, requester: Requester) -> bool {
        self.in_flight.iter().chain(&self.next).any(|reply| reply.waiter.requester() == requester)
    }

    /// Marks the responses of the next entry as in flight.
    pub(crate) fn propose(&mut self) {
        assert!(self.in_flight.is_empty(), "an entry was proposed while responses wait for the previous one");
        std::mem::swap(&mut self.in_flight, &mut self.next);
    }

    /// Takes the responses that a commit confirms: those of its entry, and later ones whose settlement it contained.
    pub(crate) fn take_committed(&mut self, state: &State) -> Vec<DelayedReply<W>> {
        let mut due = std::mem::take(&mut self.in_flight);
        self.next.extend(due.extract_if(.., |reply| reply.is_settled(state) == Some(false)));
        due.extend(self.next.extract_if(.., |reply| reply.is_settled(state) == Some(true)));
        due
    }

    /// Applies [`CommitWait::restart`] after a commit.
    pub(crate) fn restart_waits(&mut self, timeouts: Timeouts) {
        self.next.iter_mut().for_each(|reply| reply.wait.restart(timeouts));
    }

    /// Takes the responses that have timed out.
    pub(crate) fn take_overdue(&mut self, timeouts: Timeouts) -> Vec<DelayedReply<W>> {
        let is_overdue = |reply: &mut DelayedReply<W>| reply.wait.is_overdue(reply.content.timeouts(timeouts));
        self.in_flight.extract_if(.., is_overdue).chain(self.next.extract_if(.., is_overdue)).collect()
    }

    /// Takes the admission of a requester that has cancelled.
    pub(crate) fn take_cancelled(&mut self, cancelled: Requester) -> Vec<DelayedReply<W>> {
        let is_taken =
            |reply: &mut DelayedReply<W>| reply.content.is_charge() && has_cancelled(&reply.waiter, cancelled);
        self.in_flight.extract_if(.., is_taken).chain(self.next.extract_if(.., is_taken)).collect()
    }

    /// Takes the replies of the steps on counters that wait for the next entry.
    pub(crate) fn take_counted(&mut self) -> Vec<DelayedReply<W>> {
        self.next.extract_if(.., |reply| reply.content.is_count()).collect()
    }

    /// When to check for timeouts next.
    pub(crate) fn next_check(&self, timeouts: Timeouts) -> Option<ShardTime> {
        self.in_flight
            .iter()
            .chain(&self.next)
            .map(|reply| reply.wait.next_check(reply.content.timeouts(timeouts)))
            .min()
    }

    pub(crate) fn take_all(&mut self) -> Vec<DelayedReply<W>> {
        self.in_flight.drain(..).chain(self.next.drain(..)).collect()
    }
}

impl<W> DelayedReply<W> {
    /// Returns whether the settlement that a duplicate waits for has committed; `None` for other responses.
    fn is_settled(&self, state: &State) -> Option<bool> {
        if let ReplyContent::DuplicateSettlement(id, ..) = self.content { Some(state.is_settled(id)) } else { None }
    }
}

impl ReplyContent {
    fn is_charge(&self) -> bool {
        matches!(self, Self::Acquired(_) | Self::AcquiredAll(_) | Self::DirectCharges)
    }

    fn is_count(&self) -> bool {
        matches!(self, Self::Counted(_))
    }

    /// The timeouts that apply to this response.
    fn timeouts(&self, shard: Timeouts) -> Timeouts {
        if self.is_count() { Timeouts { commit_timeout_ns: shard.write_timeout_ns, ..shard } } else { shard }
    }

    /// The admissions in the response.
    pub(crate) fn results(&self) -> &[BucketResult] {
        match self {
            Self::Acquired(result) => std::slice::from_ref(result),
            Self::AcquiredAll(results) => results,
            Self::DirectCharges
            | Self::Settled(_)
            | Self::DuplicateSettlement(..)
            | Self::Credited { .. }
            | Self::Done
            | Self::Counted(_) => &[],
        }
    }

    /// The response once the change has committed.
    pub(crate) fn committed(self) -> ShardResponse {
        match self {
            Self::Acquired(result) => result.into(),
            Self::AcquiredAll(results) => results.into(),
            Self::Settled(settled) => Ok::<_, SettleFailure>(settled).into(),
            Self::DuplicateSettlement(_, request, record) => settled_by(request, record).into(),
            Self::DirectCharges | Self::Done => Ok::<(), Unavailable>(()).into(),
            Self::Credited { status, has_stale_denials } => ShardResponse::Credited { status, has_stale_denials },
            Self::Counted(replies) => ShardResponse::Counted(Ok(replies)),
        }
    }

    /// The response if the change may never commit. `failure` replaces each admission.
    pub(crate) fn failed(&self, failure: BucketResult) -> ShardResponse {
        match self {
            Self::Acquired(_) | Self::DirectCharges => failure.into(),
            Self::AcquiredAll(results) => vec![failure; results.len()].into(),
            Self::Settled(_) | Self::DuplicateSettlement(..) => {
                Err::<Settled, SettleFailure>(Unavailable.into()).into()
            }
            Self::Credited { .. } => self.clone().committed(),
            Self::Done => Err::<(), _>(Unavailable).into(),
            Self::Counted(_) if Planted::UnknownCountRetried.is_made() => CountFailure::Unavailable.into(),
            Self::Counted(_) => CountFailure::Unknown.into(),
        }
    }
}
