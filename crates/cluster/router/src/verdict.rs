//! Answers to requests for units.

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tollgate_limiter::{BucketStatus, Costs, Limit, LimitName, ShardId, Unit};
use tollgate_peers::shard::reply::Overloaded;
use tollgate_peers::span::duration;
use tollgate_shard::Unavailable;

use crate::request::DEFAULT_TTL_NS;
use crate::reservation::{Part, Reservation};
use crate::token::MAX_MATCHED;

/// The pause before a request asks again for a permit, which comes back with the end of another.
const PERMIT_PAUSE: Duration = Duration::from_secs(1);

/// The answer to a request.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// True if it may pass.
    pub allowed: bool,
    /// At least one limit was decided without its group.
    pub degraded: bool,
    /// Every limit that the request met, in the order of their names.
    pub limits: Vec<LimitVerdict>,
    /// Time to live of the reservation, in nanoseconds.
    pub ttl_ns: i64,
    /// Units taken; empty when the request may not pass.
    pub parts: Vec<Part>,
}

impl Verdict {
    /// A verdict by which nothing is taken.
    pub fn new(allowed: bool, limits: Vec<LimitVerdict>) -> Self {
        Self { allowed, degraded: false, limits, ttl_ns: DEFAULT_TTL_NS, parts: Vec::new() }
    }

    /// Lends a view of it.
    pub fn view<T>(&self, read: impl FnOnce(VerdictView<'_>) -> T) -> T {
        let limits: SmallVec<[_; 4]> = self.limits.iter().map(|decided| decided.with_limit(&decided.limit)).collect();
        read(VerdictView { allowed: self.allowed, degraded: self.degraded, limits: &limits })
    }

    /// True if a permit was given, which is to be returned by settling.
    pub fn holds_permit(&self) -> bool {
        self.limits.iter().any(|limit| limit.limit.algorithm.is_of_permits()) && !self.parts.is_empty()
    }

    /// The lifetime of the permit that expires first; `None` if no permit was given.
    pub fn permit_ttl(&self) -> Option<Duration> {
        self.parts.iter().filter(|part| part.receipt.is_of_permit()).filter_map(Part::ttl_ns).min().map(duration)
    }

    /// The limits that denied the request: one in shadow denies nobody.
    pub fn denying(&self) -> impl Iterator<Item = &LimitVerdict> {
        self.limits.iter().filter(|limit| !limit.allowed && !limit.limit.shadow)
    }

    /// Time before the request may pass by the limits that denied it. A permit may come back at any time, so it is asked for each second.
    pub fn wait(&self) -> Duration {
        let waits = self.denying().map(|denied| {
            let wait = Duration::from_nanos(denied.status.retry_after_ns.max(0).cast_unsigned());
            if denied.limit.algorithm.is_of_permits() { wait.min(PERMIT_PAUSE) } else { wait }
        });
        waits.max().unwrap_or_default()
    }

    /// The reservation of what was taken for a request of these costs.
    pub fn reservation(&self, id: u128, costs: Costs<'_>) -> Reservation {
        debug_assert!(!self.parts.is_empty(), "a reservation without parts could be settled again and again");
        Reservation::new(id, costs, self.parts.clone())
    }
}

/// Verdict of one limit on a request.
#[derive(Clone, Debug)]
pub struct LimitVerdict<L = Arc<Limit>> {
    /// The limit.
    pub limit: L,
    /// True if it lets the request pass. A limit in shadow may say no and the request passes all the same.
    pub allowed: bool,
    /// Status of the bucket after the decision.
    pub status: BucketStatus,
    /// The bucket could not be asked in time, so its figures are not known. Only of a limit in shadow, which denies nobody.
    pub is_undecided: bool,
    /// Where the bucket is.
    pub shard: ShardId,
}

impl<L> LimitVerdict<L> {
    fn with_limit<M>(&self, limit: M) -> LimitVerdict<M> {
        let Self { allowed, status, is_undecided, shard, .. } = *self;
        LimitVerdict { limit, allowed, status, is_undecided, shard }
    }
}

/// What responses and metrics show of a [`Verdict`]. It borrows its limits.
#[derive(Clone, Copy, Debug)]
pub struct VerdictView<'a> {
    /// See [`Verdict::allowed`].
    pub allowed: bool,
    /// See [`Verdict::degraded`].
    pub degraded: bool,
    /// See [`Verdict::limits`].
    pub limits: &'a [LimitVerdict<&'a Arc<Limit>>],
}

impl VerdictView<'_> {
    /// The verdict, without parts that could be settled.
    pub fn to_verdict(self) -> Verdict {
        let limits = self.limits.iter().map(|decided| decided.with_limit(Arc::clone(decided.limit))).collect();
        Verdict { degraded: self.degraded, ..Verdict::new(self.allowed, limits) }
    }
}

/// Why a request was not decided.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum AcquireError {
    /// The cost is above what a bucket can ever hold.
    #[error("limit {limit}: a cost above {capacity} {unit} never fits")]
    NeverFits {
        /// The limit.
        limit: LimitName,
        /// The most units that a bucket of it holds.
        capacity: u64,
        /// The unit that it counts.
        unit: Unit,
    },
    /// The request meets this many limits, whose reservation could not be settled.
    #[error("the request meets {0} limits, and at most {MAX_MATCHED} are allowed: narrow their `match`")]
    TooManyMatches(usize),
    /// The node holds as many buckets as it may.
    #[error("a node holds as many buckets and settlements as max_buckets or max_memory allows")]
    NoRoom,
    /// Other requests hold what it asks for, and their outcome was not known in time.
    #[error("contended: other requests hold the units asked for, and were not decided in time")]
    Contended,
    /// Too many requests are under way.
    #[error("overloaded: {0}")]
    Overloaded(#[from] Overloaded),
    /// It was not decided within the deadline, though a quorum was heard lately: the cluster is overloaded, or elects a leader. Where a
    /// shard did not answer in time, its limit may have been charged.
    #[error("not decided within cluster.deadline: the cluster is overloaded or elects a leader")]
    Overdue,
    /// A shard has no leader that could answer.
    #[error("no leader answers for a shard: it is starting, changing or stopping")]
    Unavailable,
    /// The node stops before the request had its turn.
    #[error("the node is stopping: the request has not had its turn, and nothing was taken for it")]
    Stopping,
}

impl AcquireError {
    /// A cost above what a bucket of this limit can hold.
    pub(crate) fn never_fits(limit: &Limit, capacity: u64) -> Self {
        Self::NeverFits { limit: limit.name.clone(), capacity, unit: limit.unit.clone() }
    }
}

impl From<Unavailable> for AcquireError {
    fn from(_: Unavailable) -> Self {
        Self::Unavailable
    }
}
