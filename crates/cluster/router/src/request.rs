//! Acquire requests, and their resolution to limits and buckets.

mod alias;
mod keyed_bucket;

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use smallvec::SmallVec;
use tollgate_limiter::{
    Algorithm, BucketId, Costs, Entitlement, Grouping, Key, Limit, LimitId, LimitName, Limits, Matched, Pace, Planted,
    TenantId,
};
use tollgate_peers::span::nanos;

pub use self::alias::Alias;
pub use self::keyed_bucket::KeyedBucket;

/// A label and its value.
pub type Label<'a> = (Cow<'a, str>, Cow<'a, str>);

/// A request to acquire units.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The namespace, first part of every bucket's identity.
    pub prefix: &'a str,
    /// Endpoint; also the value of the label `endpoint`.
    pub endpoint: &'a str,
    /// All other labels, by their names.
    pub labels: &'a [Label<'a>],
    /// A second value of one label, for the configured limits.
    pub alias: Option<Alias<'a>>,
    /// The cost in each unit that limits may count. A cost of 0 only reads the bucket's status.
    pub costs: Costs<'a>,
    /// Its inline limits, beside those of the cluster. No two may have the same bucket.
    pub inline: &'a [InlineLimit],
    /// The buckets of a keyed request, in the order of its verdict. If there are any, no other limit applies.
    pub keyed: &'a [KeyedBucket<'a>],
    /// The tenant whose share of bounded tables it uses; `None` for an unbound caller.
    pub tenant: Option<TenantId>,
    /// Maximum time that the request may wait in a queue.
    pub max_wait: Duration,
    /// Options for a reservation that is settled later; `None` spends the units outright. Permits always need a
    /// settlement.
    pub reserve: Option<ReserveOptions>,
}

/// Replaces the endpoint in the key of an inline limit that spans endpoints. It is not a valid endpoint.
const ANY_ENDPOINT: &str = "*";

/// An inline limit, with the hashes that are the same for all of its requests.
#[derive(Clone, Debug)]
pub struct InlineLimit {
    limit: Arc<Limit>,
    id: LimitId,
    /// The bits that [`Limit::toggle_variant`] flips.
    variant: u128,
    /// The bits that distinguish its keyed buckets from those of incompatible algorithms.
    pub(crate) keyed_variant: u128,
    spans_endpoints: bool,
}

impl InlineLimit {
    /// Returns the id derived from the limit's parameters.
    pub fn id(&self) -> LimitId {
        self.id
    }

    /// Returns whether all endpoints of a prefix share its buckets.
    pub fn spans_endpoints(&self) -> bool {
        self.spans_endpoints
    }

    /// Returns its bucket with this key.
    #[inline]
    pub(crate) fn resolved(&self, key: Key, cost: u64) -> Resolved<'_> {
        let base = Some(Key::from_bits(key.bits() ^ self.variant));
        Resolved {
            bucket: BucketId::new(self.id, key),
            limit: &self.limit,
            cost,
            base,
            entitlement: Entitlement::default(),
        }
    }
}

impl From<Limit> for InlineLimit {
    fn from(limit: Limit) -> Self {
        let (variant, keyed_variant) = (variant(&limit), keyed_variant(limit.algorithm));
        let spans_endpoints =
            limit.selectors.iter().any(|selector| selector.label == "endpoint" && selector.takes(ANY_ENDPOINT));
        Self { id: LimitId::inline(&limit.algorithm), variant, keyed_variant, spans_endpoints, limit: Arc::new(limit) }
    }
}

fn variant(limit: &Limit) -> u128 {
    !limit.toggle_variant(Key::from_bits(u128::MAX)).bits()
}

/// Hashes the kind of an algorithm and the length of its window. Keys are stored, so the result must never change.
fn keyed_variant(mut algorithm: Algorithm) -> u128 {
    // The period of a pace is part of its rate: 60 per minute and 1 per second must share a bucket.
    if let Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) = &mut algorithm {
        *pace = Pace::new(1, 1_000_000_000, 1).expect("one per second is a valid pace");
    }
    variant(&Limit::new(LimitName::new(algorithm.kind()).expect("a kind is a valid name"), algorithm))
}

impl Deref for InlineLimit {
    type Target = Limit;

    fn deref(&self) -> &Limit {
        &self.limit
    }
}

/// A bucket of a request.
#[derive(Clone, Copy)]
pub(crate) struct Resolved<'a> {
    pub(crate) bucket: BucketId,
    pub(crate) limit: &'a Arc<Limit>,
    pub(crate) cost: u64,
    /// The base key, if the limit is inline.
    pub(crate) base: Option<Key>,
    pub(crate) entitlement: Entitlement,
}

impl Resolved<'_> {
    pub(crate) fn to_matched(self) -> Matched {
        Matched { bucket: self.bucket, limit: Arc::clone(self.limit), cost: self.cost, entitlement: self.entitlement }
    }
}

/// Orders the limits of a request by name. Unnamed inline limits follow each other by the length of their windows.
pub(crate) fn sort_key(limit: &Limit, key: Key) -> (&str, i64, Key) {
    (limit.name.as_str(), limit.algorithm.window_ns(), key)
}

/// Options of a reservation.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReserveOptions {
    /// Time to live; `None` for the shortest that its limits allow.
    pub ttl: Option<Duration>,
    /// Maximum time within which the units may be used; zero if they are used immediately.
    pub usable: Duration,
    /// Selects the configured limits to reserve from, so that limits of one unit can get different costs. `None`
    /// selects all that match.
    pub only: Option<fn(&Limit) -> bool>,
}

/// Lifetime of a reservation that matches no limit, in nanoseconds. It equals the default `ttl` of a limit.
pub const DEFAULT_TTL_NS: i64 = 600_000_000_000;

impl<'a> Request<'a> {
    /// The limits that it matches: those of the cluster, and its inline limits.
    pub fn matching(&self, limits: &'a Limits) -> Vec<Matched> {
        let mut matched = Vec::new();
        self.resolve(limits, |resolved| matched.push(resolved.to_matched()));
        matched
    }

    /// Visits the bucket of each limit that it matches.
    pub(crate) fn resolve<'b>(&'b self, limits: &'b Limits, mut visit: impl FnMut(Resolved<'b>)) {
        if !self.keyed.is_empty() {
            return self.keyed.iter().for_each(|bucket| visit(bucket.resolve()));
        }

        let only = self.reserve.and_then(|reserve| reserve.only);
        let visit_selected = |resolved: Resolved<'b>| {
            if only.is_none_or(|selects| selects(resolved.limit)) {
                visit(resolved);
            }
        };
        match self.alias {
            Some(alias) => self.resolve_with(alias, limits, visit_selected),
            None => self.resolve_configured(limits, visit_selected),
        }
        self.inline.iter().filter_map(|limit| self.match_inline(limit)).for_each(visit);
    }

    /// Visits the bucket of each configured limit that applies under its own labels.
    #[inline]
    fn resolve_configured<'b>(&'b self, limits: &'b Limits, mut visit: impl FnMut(Resolved<'b>)) {
        let label = |name: &str| self.label(name);
        limits.select(self.prefix, self.costs, label, |selected| {
            let (limit, cost) = (selected.limit(), selected.cost);
            let (bucket, entitlement) = (limits.bucket(selected, self.prefix, label), limit.entitlement(label));
            visit(Resolved { bucket, limit, cost, base: None, entitlement });
        });
    }

    /// The bucket of an inline limit: one for each prefix, endpoint, labels (or those that `by` names) and variant of the limit.
    fn match_inline(&self, limit: &'a InlineLimit) -> Option<Resolved<'a>> {
        static NAME: LazyLock<LimitName> = LazyLock::new(LimitName::inline);

        let cost = self.costs.of(&limit.unit)?;
        // The endpoint has its own place in the key, so skip a label of that name.
        let labels = self.labels.iter().filter(|(name, _)| name != "endpoint");
        let mut labels: SmallVec<_, 4> =
            labels.map(|(name, value)| (&**name, Some(Grouping::new(name).normalised(value)))).collect();
        if !limit.by.is_empty() {
            labels =
                limit.by.iter().map(|by| (by.as_str(), Grouping::new(by).value(|name| self.label(name)))).collect();
        }
        labels.sort_unstable();
        let labels = labels.iter().flat_map(|(name, value)| [Some(*name), value.as_deref()]);
        let endpoint = if limit.spans_endpoints { ANY_ENDPOINT } else { self.endpoint };
        let kind = [limit.key_kind(), limit.unit.as_str(), endpoint].map(Some);
        let key = Key::of_bucket(self.prefix, &NAME, kind.into_iter().chain(labels));
        Some(limit.resolved(Key::from_bits(key.bits() ^ limit.variant), cost))
    }

    /// Returns whether the request has no cost, and so only reads its buckets.
    #[inline]
    pub fn is_peek(&self) -> bool {
        self.costs.requests() == 0 && self.costs.others().iter().all(|(_, cost)| *cost == 0)
    }

    /// Value of a label, `endpoint` among them.
    #[inline]
    pub fn label(&self, name: &str) -> Option<&'a str> {
        if name == "endpoint" {
            return Some(self.endpoint);
        }
        self.labels.iter().find(|(other, _)| other == name).map(|(_, value)| &**value)
    }
}

/// How long a reservation of these limits can be settled, in nanoseconds. It is the same for all parts, so that all are settled or none.
///
/// Units need the requested time, or else the shortest `ttl` of their limits. A permit must be releasable until it expires.
pub fn ttl_ns<'a>(limits: impl Iterator<Item = &'a Limit> + Clone, reserve: Option<ReserveOptions>) -> i64 {
    let permits = limits.clone().filter_map(permit_ttl_ns);
    let permits_ns = if Planted::ShortestTtlForAll.is_made() { permits.min() } else { permits.max() };
    let unit_limits = limits.filter(|limit| !limit.algorithm.is_of_permits() || limit.shadow);
    if let Some(permits_ns) = permits_ns.filter(|_| unit_limits.clone().next().is_none()) {
        return permits_ns;
    }

    let configured = unit_limits
        .filter(|limit| !limit.algorithm.is_of_permits())
        .map(|limit| limit.reservation_ttl_ns)
        .filter(|ttl_ns| *ttl_ns != DEFAULT_TTL_NS);
    let requested_ns = reserve.and_then(|reserve| reserve.ttl).map(nanos);
    requested_ns.or(configured.min()).unwrap_or(DEFAULT_TTL_NS).max(permits_ns.unwrap_or(0))
}

/// The lifetime of a limit's permits in nanoseconds, if it has permits.
pub(crate) fn permit_ttl_ns(limit: &Limit) -> Option<i64> {
    if let Algorithm::Concurrency { ttl_ns, .. } = limit.algorithm { Some(ttl_ns) } else { None }
}
