//! Classifies the hits of a decided request as the reference service's statistics do.

use tollgate_telemetry::RuleHits;

use crate::claims::{Action, Claim, Claims, Share};
use crate::rule_set::Lookup;
use crate::uncharged_hits::UnchargedHits;

/// The hits of one descriptor, and the state of their bucket.
struct Hits {
    count: u64,
    /// The bucket's usage without these hits.
    before: u64,
    limit: u64,
    is_shadow: bool,
}

/// Counts the hits of decided requests in the metrics of their rules.
pub(crate) struct Statistics {
    near_limit_ratio: f32,
    uncharged: UnchargedHits,
}

impl Statistics {
    pub(crate) fn new(near_limit_ratio: f32) -> Self {
        Self { near_limit_ratio, uncharged: UnchargedHits::default() }
    }

    /// Adds the hits of each descriptor to the metrics of its rule. The request arrived at the Unix time `wall_ns`.
    pub(crate) fn count(&self, lookups: &[Lookup<'_>], claims: &Claims<'_>, wall_ns: i64) {
        for (lookup, share) in lookups.iter().zip(&claims.shares) {
            let (Some(prepared), Some(share)) = (&lookup.prepared, share) else { continue };
            let claim = &claims.all[share.claim];
            if claim.action == Action::Charge {
                let hits = Hits {
                    // No limit is higher, and larger values could wrap a counter.
                    count: share.hits.min(u32::MAX.into()),
                    before: usage_before(claim).saturating_add(self.earlier_hits(claim, share, wall_ns)),
                    limit: claim.prepared.rate.capacity(),
                    is_shadow: claim.prepared.limit.shadow,
                };
                prepared.metrics.count(hits.classify(self.near_limit_ratio));
            }
        }
    }

    /// Returns the hits that precede a descriptor's, beyond its bucket's usage. Tallies its own if they were not
    /// charged only because another descriptor denied the request.
    fn earlier_hits(&self, claim: &Claim<'_>, share: &Share, wall_ns: i64) -> u64 {
        // The reference service has only fixed windows. `count_denied: false` stands for its
        // `STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT`, with which such hits all stay within the limit.
        let rate = &claim.prepared.rate;
        if claim.is_charged || claim.is_over || !claim.counts_denied || !rate.is_fixed_window() {
            return share.earlier_hits;
        }

        // The tally already includes the claim's earlier descriptors.
        self.uncharged.add(claim.bucket.id(), share.hits, rate.unit.length_ns(), wall_ns)
    }
}

fn usage_before(claim: &Claim<'_>) -> u64 {
    let (limit, cost) = (claim.prepared.rate.capacity(), claim.bucket.cost());
    let remaining = claim.status.map_or(0, |status| status.remaining);
    let remaining = if claim.is_charged { remaining.saturating_add(cost) } else { remaining };

    // Without a quorum, the remainder need not agree with the result.
    limit.saturating_sub(if claim.is_over { remaining.min(cost - 1) } else { remaining.max(cost) })
}

impl Hits {
    /// Each hit is near or over the limit by its own position. All are within the limit, or none.
    fn classify(&self, near_limit_ratio: f32) -> RuleHits {
        let Self { count, before, limit, is_shadow } = *self;
        let after = before.saturating_add(count);
        let near_from = (limit as f32 * near_limit_ratio) as u64;
        let over_limit = after.saturating_sub(limit).min(count);
        RuleHits {
            total: count,
            within_limit: if after <= limit { count } else { 0 },
            near_limit: after.min(limit).saturating_sub(before.max(near_from)),
            over_limit,
            shadow_mode: if is_shadow { over_limit } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hits_are_split_at_the_thresholds() {
        for (before, count, ratio, expected) in [
            (0, 8, 0.8, [8, 0, 0]),
            (8, 5, 0.8, [0, 2, 3]),
            (7, 2, 0.8, [2, 1, 0]),
            (9, 1, 0.8, [1, 1, 0]),
            (0, 15, 0.8, [0, 2, 5]),
            (10, 4, 0.8, [0, 0, 4]),
            (u64::MAX, 4, 0.8, [0, 0, 4]),
            (0, 8, 0.55, [8, 3, 0]),
            (0, 10, 1.0, [10, 0, 0]),
        ] {
            let hits = Hits { count, before, limit: 10, is_shadow: true }.classify(ratio);
            assert_eq!([hits.within_limit, hits.near_limit, hits.over_limit], expected, "{before} + {count}");
            assert_eq!((hits.total, hits.shadow_mode), (count, hits.over_limit));
        }
    }
}
