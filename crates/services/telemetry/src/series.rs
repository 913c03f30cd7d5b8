//! Per-tier and per-endpoint series, with bounded label cardinality.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::Counter;
use rustc_hash::FxHasher;
use tollgate_limiter::{Limit, Limits};

use super::registry::MetricRegistry;
use super::request_counts::RequestCounts;
use super::striped::Striped;
use crate::names;
use crate::names::Metric;

/// Maximum number of values per label with their own series. Further values count as [`OTHER`]. An endpoint's counters
/// use 3 KiB, and a tier's 1 KiB.
const MAX_VALUES: usize = 200;

/// The label value shared by all values without their own series.
pub(super) const OTHER: &str = "other";

/// The endpoint under which the exported metrics count steps on counters. No request can have it.
pub(super) const COUNTERS: &str = "(counters)";

/// The tiers and endpoints named by any limit since startup. Series are never removed, because a disappearing series
/// looks like a node failure.
pub(super) struct Series {
    /// Version of the limits last scanned.
    version: Option<u64>,
    /// Whether tier metrics are also exported under their legacy names.
    legacy_names: bool,
    tiers: Values<Tier>,
    endpoints: Values<Endpoint>,
}

/// The counters for each value of one label.
struct Values<T> {
    named: BTreeMap<String, Arc<T>>,
    /// The same counters, sorted by name hash. A lookup takes half as long as one by name.
    by_hash: Vec<(u64, Box<str>, Arc<T>)>,
    other: Arc<T>,
    folded: Counter,
}

/// Counters of a tier.
pub(super) struct Tier {
    counts: Striped<TierCounts>,
    /// The exported counters, each followed by its legacy alias if enabled.
    consumed: Vec<Counter>,
    breaches: Vec<Counter>,
}

#[derive(Default)]
struct TierCounts {
    consumed: AtomicU64,
    breaches: AtomicU64,
}

/// Counters of an endpoint.
pub(super) struct Endpoint {
    pub(super) counts: RequestCounts,
    allowed: Counter,
    denied: Counter,
    failed: Counter,
}

impl Series {
    /// Creates the initial set, which has only the `other` series.
    pub(super) fn new(registry: &MetricRegistry, legacy_names: bool) -> Self {
        Self {
            version: None,
            legacy_names,
            tiers: Values::new(registry, "tier", |registry, tier| Tier::new(registry, tier, legacy_names)),
            endpoints: Values::new(registry, "endpoint", Endpoint::new),
        }
    }

    /// True if this version of the limits has already been scanned.
    pub(super) fn knows(&self, limits: &Limits) -> bool {
        self.version == Some(limits.version())
    }

    /// Returns a copy that includes the tiers and endpoints named by `limits`, and records their version.
    pub(super) fn with(&self, limits: &Limits, registry: &MetricRegistry) -> Self {
        let all: Vec<&Limit> = limits.iter().map(|(_, limit)| &**limit).collect();
        Self { version: Some(limits.version()), ..self.with_named(&all, registry) }
    }

    /// Like `with`, but for a subset of the limits. Keeps the recorded version.
    pub(super) fn with_named(&self, limits: &[&Limit], registry: &MetricRegistry) -> Self {
        let legacy_names = self.legacy_names;
        let tier = |registry: &MetricRegistry, tier: &str| Tier::new(registry, tier, legacy_names);
        let tiers = self.tiers.with(named(limits, "tier"), registry, tier);
        let endpoints = self.endpoints.with(named(limits, "endpoint"), registry, Endpoint::new);
        Self { version: self.version, legacy_names, tiers, endpoints }
    }

    /// Counters of requests of this tier.
    #[inline]
    pub(super) fn tier(&self, tier: Option<&str>) -> &Tier {
        self.tiers.of(tier)
    }

    /// Counters of requests of this endpoint.
    #[inline]
    pub(super) fn endpoint(&self, endpoint: &str) -> &Endpoint {
        self.endpoints.of(Some(endpoint))
    }

    /// Returns the endpoints sorted by name, followed by `other`.
    pub(super) fn endpoints(&self) -> impl Iterator<Item = (&str, &Endpoint)> {
        self.endpoints.iter()
    }

    /// Copies the counts into the registry.
    pub(super) fn publish(&self) {
        self.tiers.iter().for_each(|(_, tier)| tier.publish());
        self.endpoints().for_each(|(_, endpoint)| endpoint.publish());
    }
}

/// Returns the literal values of `label` in the limits' selectors that can have their own series.
fn named<'a>(limits: &[&'a Limit], label: &'a str) -> BTreeSet<&'a str> {
    let selectors = limits.iter().flat_map(|limit| &limit.selectors);
    let values = selectors.filter(|selector| selector.label == label).flat_map(|selector| selector.named_values());
    values.filter(|value| ![OTHER, COUNTERS].contains(value)).collect()
}

impl<T> Values<T> {
    fn new(registry: &MetricRegistry, label: &'static str, make: impl Fn(&MetricRegistry, &str) -> T) -> Self {
        let folded = registry.counter_of(&names::LABEL_VALUES_FOLDED, &[("label", label)]);
        Self { named: BTreeMap::new(), by_hash: Vec::new(), other: Arc::new(make(registry, OTHER)), folded }
    }

    fn with(
        &self,
        values: BTreeSet<&str>,
        registry: &MetricRegistry,
        make: impl Fn(&MetricRegistry, &str) -> T,
    ) -> Self {
        let mut named = self.named.clone();
        let mut without = 0;
        for value in values.into_iter().filter(|value| !self.named.contains_key(*value)) {
            if named.len() < MAX_VALUES {
                named.insert(value.to_owned(), Arc::new(make(registry, value)));
            } else {
                without += 1;
            }
        }

        // Record a high-water mark, because returning values are indistinguishable from new ones.
        self.folded.absolute(without);
        let entry = |(value, counted): (&String, &Arc<T>)| (hash(value), value.as_str().into(), Arc::clone(counted));
        let mut by_hash: Vec<_> = named.iter().map(entry).collect();
        by_hash.sort_unstable_by_key(|(hash, ..)| *hash);
        Self { named, by_hash, other: Arc::clone(&self.other), folded: self.folded.clone() }
    }

    fn of(&self, value: Option<&str>) -> &T {
        value.and_then(|value| self.find(value)).unwrap_or(&self.other)
    }

    fn find(&self, value: &str) -> Option<&Arc<T>> {
        let sought = hash(value);
        let first = self.by_hash.partition_point(|(hash, ..)| *hash < sought);
        let of_hash = self.by_hash[first..].iter().take_while(|(hash, ..)| *hash == sought);
        of_hash.into_iter().find(|(_, named, _)| **named == *value).map(|(.., counted)| counted)
    }

    fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        let named = self.named.iter().map(|(value, counted)| (value.as_str(), &**counted));
        named.chain([(OTHER, &*self.other)])
    }
}

#[inline]
fn hash(value: &str) -> u64 {
    let mut hasher = FxHasher::default();
    hasher.write(value.as_bytes());
    hasher.finish()
}

impl Tier {
    fn new(registry: &MetricRegistry, tier: &str, legacy_names: bool) -> Self {
        let of = |name: &Metric, legacy: &Metric| {
            let shown = [name, legacy].into_iter().take(if legacy_names { 2 } else { 1 });
            shown.map(|name| registry.counter_of(name, &[("tier", tier)])).collect()
        };
        Self {
            counts: Striped::default(),
            consumed: of(&names::TOKENS_CONSUMED, &names::LEGACY_TOKENS_CONSUMED),
            breaches: of(&names::BREACHES, &names::LEGACY_BREACHES),
        }
    }

    /// Counts `number` decisions with a total of `cost` units.
    #[inline]
    pub(super) fn decided(&self, number: u64, allowed: bool, cost: u64) {
        let counts = self.counts.mine();
        if allowed {
            counts.consumed.fetch_add(cost, Ordering::Relaxed);
        } else {
            counts.breaches.fetch_add(number, Ordering::Relaxed);
        }
    }

    fn publish(&self) {
        let sum = |of: fn(&TierCounts) -> &AtomicU64| {
            let counts = self.counts.iter().map(|counts| of(counts).load(Ordering::Relaxed));
            counts.fold(0, u64::wrapping_add)
        };
        let (consumed, breaches) = (sum(|counts| &counts.consumed), sum(|counts| &counts.breaches));
        self.consumed.iter().for_each(|shown| shown.absolute(consumed));
        self.breaches.iter().for_each(|shown| shown.absolute(breaches));
    }
}

impl Endpoint {
    fn new(registry: &MetricRegistry, endpoint: &str) -> Self {
        let counter = |outcome: &str| {
            registry.counter_of(&names::ENDPOINT_REQUESTS, &[("endpoint", endpoint), ("outcome", outcome)])
        };
        Self {
            counts: RequestCounts::default(),
            allowed: counter("allowed"),
            denied: counter("denied"),
            failed: counter("failed"),
        }
    }

    fn publish(&self) {
        let requests = self.counts.totals().requests;
        self.allowed.absolute(requests.allowed);
        self.denied.absolute(requests.denied);
        self.failed.absolute(requests.failed);
    }
}
