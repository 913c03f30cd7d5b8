//! The buckets of one request, and the rule that combines their results.

use tollgate_api_service::{KeySpace, KeyedBucket};
use tollgate_limiter::BucketStatus;

use crate::messages::RateLimitRequest;
use crate::options::Options;
use crate::rule_set::{Lookup, Prepared};

/// The operation on a bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Action {
    /// Consumes the hits.
    Charge,
    /// Asks whether the limit was exceeded; the descriptor has 0 hits.
    Check,
    /// Returns the hits.
    Refund,
}

/// The operations of one request.
pub(crate) struct Claims<'a> {
    pub all: Vec<Claim<'a>>,
    /// Parallel to the descriptors; `None` for one without a limit.
    pub shares: Vec<Option<Share>>,
    /// A quota has no limit, so the request's quotas cannot all be exceeded.
    has_free_quota: bool,
}

/// One operation on one bucket, for one or more descriptors.
pub(crate) struct Claim<'a> {
    pub action: Action,
    /// Its cost is the sum of the hits.
    pub bucket: KeyedBucket<'a>,
    /// The name of the bucket in its key space.
    pub name: &'a [u8],
    pub prepared: &'a Prepared,
    is_quota: bool,
    /// The rule's `count_denied`.
    pub counts_denied: bool,
    /// The operation applies even if the request is denied, because the request may report usage.
    pub is_unconditional: bool,
    /// The bucket after the operation; `None` until it is known.
    pub status: Option<BucketStatus>,
    /// The status comes from `on_unavailable`.
    pub is_degraded: bool,
    /// The hits fitted, and the status includes them.
    pub is_charged: bool,
    /// The limit is exceeded, whether or not it is enforced.
    pub is_over: bool,
}

/// A descriptor's part of a claim.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    /// The index of the claim.
    pub claim: usize,
    pub hits: u64,
    /// The hits of the claim's earlier descriptors.
    pub earlier_hits: u64,
}

impl<'a> Claims<'a> {
    /// Collects the claims of a request. `lookups` is parallel to its descriptors.
    pub(crate) fn new(
        space: &KeySpace,
        request: &RateLimitRequest,
        lookups: &'a [Lookup<'_>],
        options: &Options,
    ) -> Self {
        let (mut all, has_own_cost) = (Vec::with_capacity(lookups.len()), request.has_own_cost());
        let shares = request.descriptors.iter().zip(lookups).map(|(descriptor, lookup)| {
            let prepared = lookup.prepared.as_deref()?;
            let hits = descriptor.hits_addend.unwrap_or(request.hits_addend.max(1).into());
            let action = match hits {
                0 => Action::Check,
                _ if descriptor.is_negative_hits => Action::Refund,
                _ => Action::Charge,
            };
            let counts_denied = lookup.rule.is_none_or(|rule| rule.count_denied);
            let claim = Claim {
                action,
                bucket: space.bucket(&prepared.limit, &lookup.bucket, hits),
                name: &lookup.bucket,
                prepared,
                is_quota: lookup.is_quota(options),
                counts_denied,
                is_unconditional: has_own_cost && counts_denied,
                status: None,
                is_degraded: false,
                is_charged: false,
                is_over: false,
            };
            Some(add(&mut all, claim))
        });
        let shares = shares.collect();
        let has_free_quota = lookups.iter().any(|lookup| lookup.prepared.is_none() && lookup.is_quota(options));
        Self { all, shares, has_free_quota }
    }

    /// A request is denied if any ordinary limit is exceeded, or if it has quota limits and all of them are.
    pub(crate) fn deny(&self) -> bool {
        let mut quotas = self.all.iter().filter(|claim| claim.is_quota).peekable();
        self.all.iter().any(|claim| !claim.is_quota && claim.fails())
            || !self.has_free_quota && quotas.peek().is_some() && quotas.all(Claim::fails)
    }

    /// Returns the claims with this action that apply, given what is known about the request's result.
    pub(crate) fn applying(&mut self, action: Action) -> impl Iterator<Item = &mut Claim<'a>> {
        let is_denied = self.deny();
        self.all.iter_mut().filter(move |claim| claim.action == action && (!is_denied || claim.is_unconditional))
    }
}

/// Adds a descriptor's claim, or merges it into the same operation on the same bucket.
fn add<'a>(all: &mut Vec<Claim<'a>>, claim: Claim<'a>) -> Share {
    let hits = claim.bucket.cost();
    let Some(index) =
        all.iter().position(|other| other.action == claim.action && other.bucket.id() == claim.bucket.id())
    else {
        all.push(claim);
        return Share { claim: all.len() - 1, hits, earlier_hits: 0 };
    };
    let earlier_hits = all[index].bucket.cost();
    all[index].absorb(&claim);
    Share { claim: index, hits, earlier_hits }
}

impl Claim<'_> {
    /// Returns whether the limit is exceeded and enforced.
    pub(crate) fn fails(&self) -> bool {
        self.is_over && !self.bucket.limit().shadow
    }

    /// Merges a descriptor that names the same bucket. Their limits differ only if one is an override, and the
    /// stricter one applies.
    fn absorb(&mut self, other: &Self) {
        let hits = self.bucket.cost().saturating_add(other.bucket.cost());
        let leniency = |claim: &Self| (claim.bucket.limit().shadow, claim.prepared.rate.capacity());
        if leniency(other) < leniency(self) {
            (self.bucket, self.prepared) = (other.bucket, other.prepared);
        }
        self.bucket = self.bucket.with_cost(hits);
        self.is_quota &= other.is_quota;
        self.counts_denied |= other.counts_denied;
        self.is_unconditional |= other.is_unconditional;
    }
}
