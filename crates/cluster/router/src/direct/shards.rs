//! Decides requests at shards that are locked.

use smallvec::SmallVec;
use tollgate_bucket_actor::Deciding;
use tollgate_limiter::{AcquireInput, AcquireOrigin, Decision, DecisionMode, MAX_SHARDS};
use tollgate_peers::span::nanos;

use super::{BucketVerdict, USUAL_LIMITS};
use crate::request::{Request, Resolved, ttl_ns};
use crate::reservation::Part;

/// The shards that are ready for decisions.
pub(super) struct Shards<'a> {
    deciding: SmallVec<[Deciding<'a>; USUAL_LIMITS]>,
    /// Each shard's index in `deciding`; out of range if the shard is not ready.
    places: [u8; MAX_SHARDS as usize],
}

impl<'a> Shards<'a> {
    #[inline]
    pub(super) fn with_capacity(shards: usize) -> Self {
        Self { deciding: SmallVec::with_capacity(shards), places: [u8::MAX; _] }
    }

    #[inline]
    pub(super) fn insert(&mut self, shard: usize, deciding: Deciding<'a>) {
        self.places[shard] = self.deciding.len() as u8;
        self.deciding.push(deciding);
    }

    #[inline]
    pub(super) fn get(&mut self, shard: u32) -> Option<&mut Deciding<'a>> {
        self.deciding.get_mut(usize::from(self.places[shard as usize]))
    }

    /// Charges all buckets of a request or none, and returns whether it is allowed. `None` defers the request.
    ///
    /// Adds the acquired units to `parts`, if the caller needs them for a reservation.
    #[inline]
    pub(super) fn decide(
        &mut self,
        request: &Request<'_>,
        buckets: &[Resolved<'_>],
        verdicts: &mut [BucketVerdict<'_>],
        parts: Option<&mut Vec<Part>>,
    ) -> Option<bool> {
        let mut acquisition = Acquisition { request, buckets, parts, ttl_ns: None };
        let ([others @ .., last], [other_verdicts @ .., last_verdict]) = (buckets, verdicts) else { return Some(true) };
        let denied = || request.patience.is_zero().then_some(false);
        if others.is_empty() {
            let allowed = acquisition.decide(self, DecisionMode::Immediate, last, last_verdict)?;
            return if allowed { Some(true) } else { denied() };
        }
        self.get(other_verdicts[0].shard)?.may_check(buckets.len()).then_some(())?;

        // The last limit needs no separate check: if the others have capacity, its decision is final.
        let mut allowed = true;
        for (resolved, verdict) in others.iter().zip(&mut *other_verdicts) {
            allowed &= acquisition.decide(self, DecisionMode::Check, resolved, verdict)?;
        }
        let mode = if allowed { DecisionMode::Immediate } else { DecisionMode::Check };
        if !(acquisition.decide(self, mode, last, last_verdict)? && allowed) {
            return denied();
        }
        for (resolved, verdict) in others.iter().zip(other_verdicts).filter(|(_, verdict)| verdict.allowed) {
            let charged = acquisition.decide(self, DecisionMode::Checked, resolved, verdict);
            assert!(charged == Some(true), "a bucket has changed under its lock");
        }
        Some(true)
    }
}

/// The decisions of one request.
struct Acquisition<'a> {
    request: &'a Request<'a>,
    buckets: &'a [Resolved<'a>],
    parts: Option<&'a mut Vec<Part>>,
    /// Computed for the first bucket that is not warm.
    ttl_ns: Option<i64>,
}

impl Acquisition<'_> {
    /// Fills in the verdict of one bucket, and returns whether it lets the request pass.
    #[inline(always)]
    fn decide(
        &mut self,
        shards: &mut Shards<'_>,
        mode: DecisionMode,
        resolved: &Resolved<'_>,
        verdict: &mut BucketVerdict<'_>,
    ) -> Option<bool> {
        let shard = shards.get(verdict.shard)?;
        if self.parts.is_none()
            && let Some(status) = shard.admit_warm(mode, resolved.bucket, resolved.cost)
        {
            (verdict.allowed, verdict.status) = (true, status);
            return Some(true);
        }
        self.decide_in_full(shard, mode, resolved, verdict)
    }

    fn decide_in_full(
        &mut self,
        shard: &mut Deciding<'_>,
        mode: DecisionMode,
        resolved: &Resolved<'_>,
        verdict: &mut BucketVerdict<'_>,
    ) -> Option<bool> {
        // A keyed request cannot be settled, so its limits need not outlive their buckets.
        let (request, limits) = (self.request, self.buckets.iter().map(|bucket| &**bucket.limit));
        let needs_ttl = self.parts.is_some() || !request.inline.is_empty();
        let ttl_ns = if needs_ttl { *self.ttl_ns.get_or_insert_with(|| ttl_ns(limits, request.reserve)) } else { 0 };

        let origin = AcquireOrigin { base: resolved.base, tenant: request.tenant };
        (verdict.allowed, verdict.status) = match &shard.decide(mode, &input(request, resolved, ttl_ns), origin) {
            Decision::Admitted(status, receipt) => {
                if let Some(parts) = self.parts.as_mut().filter(|_| receipt.units > 0) {
                    parts.push(Part::new(*receipt, resolved.limit, receipt.taken(), ttl_ns));
                }
                (true, *status)
            }
            Decision::Denied(status) => (false, *status),
            Decision::Wait(_) | Decision::Refused(_) => return None,
        };
        Some(verdict.allowed || resolved.limit.shadow)
    }
}

fn input(request: &Request<'_>, resolved: &Resolved<'_>, ttl_ns: i64) -> AcquireInput {
    AcquireInput {
        bucket: resolved.bucket,
        cost: resolved.cost,
        consistency: resolved.limit.consistency,
        ahead: 0,
        permit: None,
        ttl_ns: Some(ttl_ns),
        claim: 0,
        inline: resolved.base.map(|_| resolved.limit.algorithm),
        usable_ns: request.reserve.map_or(0, |reserve| nanos(reserve.usable)),
    }
}
