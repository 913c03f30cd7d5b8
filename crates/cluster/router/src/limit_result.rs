//! Results of the single limits of a request.

use std::sync::Arc;

use tollgate_limiter::{BucketStatus, Key, Matched, Planted, Receipt, Refusal, ShardId};
use tollgate_shard::{Answer, Held, Outcome};

use crate::local_fallback::LocalReceipt;
use crate::request::{ReserveOptions, rank, ttl_ns};
use crate::reservation::Part;
use crate::verdict::{LimitVerdict, Verdict};

/// Answer of one limit's bucket.
pub struct LimitResult {
    pub matched: Matched,
    pub answer: Answer,
    /// The hold of what was taken, until it is confirmed.
    pub hold: Option<Held>,
    /// Receipt of this node's own share.
    pub share: Option<LocalReceipt>,
}

/// A refund of units taken from a bucket.
#[derive(Clone, Copy)]
pub struct Refund {
    pub receipt: Receipt,
    /// The hold of it, unless it was confirmed.
    pub hold: Option<Held>,
}

impl LimitResult {
    /// The answer of a bucket, with nothing taken of a local share.
    pub fn of(matched: Matched, answer: Answer) -> Self {
        Self { matched, answer, hold: answer.held, share: None }
    }

    pub(crate) fn set_answer(&mut self, answer: &Answer) {
        (self.answer, self.hold) = (*answer, answer.held);
    }

    /// Its place among the results of a request.
    pub fn rank(&self) -> (&str, i64, Key) {
        rank(&self.matched.limit, self.matched.bucket.key)
    }

    /// True if the request may not pass because of this limit.
    pub fn denies(&self) -> bool {
        matches!(self.answer.outcome, Outcome::Denied(_)) && !self.matched.limit.shadow
    }

    /// True if this limit says neither yes nor no, because others hold what is asked for.
    pub fn is_contended(&self) -> bool {
        matches!(self.answer.outcome, Outcome::Contended(_)) && !self.matched.limit.shadow
    }

    /// True if the request may pass as far as this limit is concerned.
    pub fn lets_pass(&self) -> bool {
        !(self.denies() || self.is_contended() || self.is_unreached())
    }

    /// True if nobody leads its shard, though its answer is needed.
    pub fn is_unreached(&self) -> bool {
        matches!(self.answer.outcome, Outcome::Unavailable) && !self.matched.limit.shadow
    }

    /// Status of the bucket; `None` when the limit has gone meanwhile.
    pub fn status(&self) -> Option<BucketStatus> {
        match self.answer.outcome {
            Outcome::Admitted(status, _) | Outcome::Denied(status) | Outcome::Contended(status) => Some(status),
            Outcome::Refused(_) | Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
                None
            }
        }
    }

    /// Status of the bucket when what was taken has gone back to it, because another limit denies.
    pub fn status_untaken(&self) -> Option<BucketStatus> {
        let status = match self.answer.outcome {
            Outcome::Admitted(status, _) => self.answer.held.and_then(|held| held.before).unwrap_or_else(|| {
                let of_share = self.share.map(|receipt| receipt.units());
                let units = self.receipt().map(|receipt| receipt.units).or(of_share).unwrap_or(0);
                let remaining = status.remaining.saturating_add(units).min(status.limit);
                BucketStatus { remaining, ..status }
            }),
            // It has not denied, and its holds may end either way.
            Outcome::Contended(status) => BucketStatus { retry_after_ns: 0, ..status },
            Outcome::Denied(_)
            | Outcome::Refused(_)
            | Outcome::Unavailable
            | Outcome::Unknown
            | Outcome::Overdue
            | Outcome::Overloaded => return self.status(),
        };

        Some(status)
    }

    /// Answer for a limit in shadow whose bucket could not be asked; `None` of a limit that has gone meanwhile.
    pub fn status_unknown(&self) -> Option<BucketStatus> {
        let has_gone = matches!(self.answer.outcome, Outcome::Refused(Refusal::UnknownLimit));
        let limit = self.matched.limit.algorithm.capacity();
        let unknown = BucketStatus { limit, remaining: 0, retry_after_ns: 0, reset_after_ns: 0 };
        (self.matched.limit.shadow && !has_gone).then_some(unknown)
    }

    /// True if the limit was asked and did not deny.
    pub fn has_room(&self) -> bool {
        match self.answer.outcome {
            Outcome::Contended(_) => self.is_contended() || Planted::ShadowSkipsHolds.is_made(),
            outcome => matches!(outcome, Outcome::Admitted(..)),
        }
    }

    pub fn receipt(&self) -> Option<Receipt> {
        self.answer.receipt()
    }

    /// Refund of what was taken; `None` when nothing was.
    pub fn refund(&self) -> Option<Refund> {
        Some(Refund { receipt: self.receipt()?, hold: self.hold })
    }

    pub fn part(&self, ttl_ns: i64) -> Option<Part> {
        Some(Part::new(self.receipt()?, &self.matched.limit, self.answer.at, ttl_ns))
    }
}

/// The verdict on a request by the results of all limits that it meets.
pub fn verdict(all: &[LimitResult], reserve: Option<ReserveOptions>, shard_of: impl Fn(Key) -> ShardId) -> Verdict {
    let ttl_ns = ttl_ns(all.iter().map(|taken| &*taken.matched.limit), reserve);
    let allowed = !all.iter().any(LimitResult::denies);
    let degraded = all.iter().any(|taken| taken.answer.degraded);
    let parts = if allowed { all.iter().filter_map(|taken| taken.part(ttl_ns)).collect() } else { Vec::new() };
    let limits = all.iter().filter_map(|taken| {
        // A denied request has taken nothing, so its answer shows each bucket as it was before the request.
        let known = if allowed { taken.status() } else { taken.status_untaken() };
        let is_undecided = known.is_none();
        let status = known.or_else(|| taken.status_unknown())?;
        let shard = shard_of(taken.matched.bucket.key);
        let allowed = taken.has_room() || is_undecided;
        Some(LimitVerdict { allowed, limit: Arc::clone(&taken.matched.limit), status, is_undecided, shard })
    });

    Verdict { allowed, degraded, limits: limits.collect(), ttl_ns, parts }
}

/// True if a request is neither admitted nor denied, because of what others hold.
pub fn rests_on_holds(taken: &[LimitResult]) -> bool {
    taken.iter().any(LimitResult::is_contended) && !taken.iter().any(LimitResult::denies)
}

/// Answers of all limits when the patience ran out in the queue of one.
pub fn with_turn(mut taken: Vec<LimitResult>, turn: LimitResult) -> Vec<LimitResult> {
    debug_assert!(turn.denies(), "a turn that was granted is no denial");
    if let Some(place) = taken.iter_mut().find(|taken| taken.matched.bucket == turn.matched.bucket) {
        *place = turn;
    }
    taken
}
