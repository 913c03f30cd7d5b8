//! The per-limit results of a request, and their combination into a verdict.

use std::sync::Arc;

use tollgate_limiter::{Algorithm, BucketStatus, Key, Matched, Planted, Receipt, Refusal, ShardId};
use tollgate_shard::{BucketResult, Held, Outcome};

use crate::outage::local_fallback::LocalReceipt;
use crate::refunds::Refund;
use crate::request::{ReserveOptions, ttl_ns};
use crate::reservation::Part;
use crate::slices::table::Drawn;
use crate::verdict::{LimitVerdict, Verdict};

/// The response of one limit's bucket.
pub struct LimitResult {
    pub matched: Matched,
    pub response: BucketResult,
    /// The hold on the acquired units, until it is confirmed.
    pub hold: Option<Held>,
    /// Receipt for units taken from this node's fallback share.
    pub share: Option<LocalReceipt>,
    /// Units taken from one of this node's slices.
    pub drawn: Option<Drawn>,
}

impl LimitResult {
    /// Wraps a response that took no units from a fallback share.
    pub fn new(matched: Matched, response: BucketResult) -> Self {
        Self { matched, response, hold: response.held, share: None, drawn: None }
    }

    /// True if the request may not pass because of this limit.
    pub fn denies(&self) -> bool {
        matches!(self.response.outcome, Outcome::Denied(_)) && !self.matched.limit.shadow
    }

    /// True if this limit is undecided because other requests hold the requested units.
    pub fn is_contended(&self) -> bool {
        matches!(self.response.outcome, Outcome::Contended(_)) && !self.matched.limit.shadow
    }

    /// True if the request may pass as far as this limit is concerned.
    pub fn passes(&self) -> bool {
        !(self.denies() || self.is_contended() || self.is_unreachable())
    }

    /// True if the limit is enforced and its shard has no reachable leader.
    pub fn is_unreachable(&self) -> bool {
        matches!(self.response.outcome, Outcome::Unavailable) && !self.matched.limit.shadow
    }

    /// Returns the bucket's status, or `None` if the limit was deleted or made no decision.
    pub fn status(&self) -> Option<BucketStatus> {
        match self.response.outcome {
            Outcome::Admitted(status, _) | Outcome::Denied(status) | Outcome::Contended(status) => Some(status),
            Outcome::Refused(_) | Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
                None
            }
        }
    }

    /// Returns the bucket's status after the refund that follows another limit's denial.
    pub fn status_after_refund(&self) -> Option<BucketStatus> {
        let status = match self.response.outcome {
            Outcome::Admitted(status, _) => self.response.held.and_then(|held| held.before).unwrap_or_else(|| {
                let from_share = self.share.map(|receipt| receipt.units());
                let from_slice = self.drawn.as_ref().map(|_| self.matched.cost);
                let units = self.receipt().map(|receipt| receipt.units).or(from_share).or(from_slice).unwrap_or(0);
                let remaining = status.remaining.saturating_add(units).min(status.limit);
                let refill_ns = match (self.matched.limit.algorithm, self.receipt()) {
                    (Algorithm::TokenBucket(pace), Some(_)) => pace.interval_ns().saturating_mul(units.cast_signed()),
                    _ => 0,
                };
                BucketStatus { remaining, reset_after_ns: (status.reset_after_ns - refill_ns).max(0), ..status }
            }),
            // This limit has not denied the request, and its holds may end either way.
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

    /// Returns a substitute status for a shadow limit whose bucket was unreachable; `None` if the limit was deleted.
    pub fn placeholder_status(&self) -> Option<BucketStatus> {
        let is_deleted = matches!(self.response.outcome, Outcome::Refused(Refusal::UnknownLimit));
        let limit = self.matched.capacity();
        let unknown = BucketStatus { limit, remaining: 0, retry_after_ns: 0, reset_after_ns: 0 };
        (self.matched.limit.shadow && !is_deleted).then_some(unknown)
    }

    /// True if the limit responded and did not deny the request.
    pub fn allows(&self) -> bool {
        match self.response.outcome {
            Outcome::Contended(_) => self.is_contended() || Planted::ShadowSkipsHolds.is_made(),
            outcome => matches!(outcome, Outcome::Admitted(..)),
        }
    }

    pub fn receipt(&self) -> Option<Receipt> {
        self.response.receipt()
    }

    /// Returns the refund of the acquired units, if any.
    pub fn refund(&self) -> Option<Refund> {
        Some(Refund { receipt: self.receipt()?, hold: self.hold })
    }

    pub fn part(&self, ttl_ns: i64) -> Option<Part> {
        Some(Part::new(self.receipt()?, &self.matched.limit, self.response.at, ttl_ns))
    }
}

/// Combines the results of all matching limits into a verdict.
pub fn verdict(results: &[LimitResult], reserve: Option<ReserveOptions>, shard_of: impl Fn(Key) -> ShardId) -> Verdict {
    let ttl_ns = ttl_ns(results.iter().map(|result| &*result.matched.limit), reserve);
    let allowed = !results.iter().any(LimitResult::denies);
    let degraded = results.iter().any(|result| result.response.degraded);
    let parts = if allowed { results.iter().filter_map(|result| result.part(ttl_ns)).collect() } else { Vec::new() };
    let limits = results.iter().filter_map(|result| {
        // A denied request takes no units, so its response shows each bucket as it was before the request.
        let known = if allowed { result.status() } else { result.status_after_refund() };
        let is_undecided = known.is_none();
        let status = known.or_else(|| result.placeholder_status())?;
        let shard = shard_of(result.matched.bucket.key);
        let allowed = result.allows() || is_undecided;
        Some(LimitVerdict { allowed, limit: Arc::clone(&result.matched.limit), status, is_undecided, shard })
    });

    Verdict { allowed, degraded, limits: limits.collect(), ttl_ns, parts }
}

/// Replaces one limit's result with the denial that ended the wait in its queue.
pub fn with_queued_denial(mut results: Vec<LimitResult>, denial: LimitResult) -> Vec<LimitResult> {
    debug_assert!(denial.denies(), "the queued attempt must be a denial");
    if let Some(result) = results.iter_mut().find(|result| result.matched.bucket == denial.matched.bucket) {
        *result = denial;
    }
    results
}
