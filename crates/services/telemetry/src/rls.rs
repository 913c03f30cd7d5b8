//! Metrics of the Envoy rate limit service: loads of its rules, and hits by rule.
//!
//! With `metrics.legacy_names`, a node that runs the service also exports the names of envoyproxy/ratelimit.

mod calls;
mod envoy_labels;

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::{Counter, Gauge};
use parking_lot::RwLock;

pub use self::calls::{RlsCalls, TimedCall};
use crate::names;
use crate::registry::MetricRegistry;

/// Maximum number of names in each of the two tables. A name has up to ten series, which last until the node stops.
const MAX_NAMES: usize = 1_000;

/// Maximum length of a domain and a name together, in bytes.
const MAX_NAME_BYTES: usize = 512;

/// The hits of one descriptor, classified as envoyproxy/ratelimit does.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RuleHits {
    /// All hits.
    pub total: u64,
    /// Hits that the limit allows.
    pub within_limit: u64,
    /// Hits that are close to the limit.
    pub near_limit: u64,
    /// Hits that exceed the limit.
    pub over_limit: u64,
    /// Hits that exceed a limit in shadow mode.
    pub shadow_mode: u64,
}

/// The counters of one rule.
#[derive(Debug)]
pub struct RuleMetrics {
    own: [Counter; 5],
    envoy: Option<[Counter; 5]>,
}

impl RuleMetrics {
    fn new(registry: &MetricRegistry, (domain, rule): (&str, &str), has_envoy_names: bool) -> Self {
        let metrics = [
            names::RLS_HITS,
            names::RLS_WITHIN_LIMIT,
            names::RLS_NEAR_LIMIT,
            names::RLS_OVER_LIMIT,
            names::RLS_SHADOW_MODE,
        ];
        let own = metrics.map(|metric| registry.counter_of(&metric, &[("domain", domain), ("rule", rule)]));
        let envoy = has_envoy_names.then(|| {
            let name = envoy_labels::stat_name(domain, rule);
            let metrics = [
                names::ENVOY_HITS,
                names::ENVOY_WITHIN_LIMIT,
                names::ENVOY_NEAR_LIMIT,
                names::ENVOY_OVER_LIMIT,
                names::ENVOY_SHADOW_MODE,
            ];
            metrics.map(|metric| registry.counter_of(&metric, &envoy_labels::of(&name)))
        });
        Self { own, envoy }
    }

    /// Adds hits to the counters.
    #[inline]
    pub fn count(&self, hits: RuleHits) {
        let counts = [hits.total, hits.within_limit, hits.near_limit, hits.over_limit, hits.shadow_mode];
        for counters in std::iter::once(&self.own).chain(&self.envoy) {
            for (counter, count) in counters.iter().zip(counts).filter(|(_, count)| *count > 0) {
                counter.increment(count);
            }
        }
    }
}

pub(super) struct RlsMetrics {
    rules: RwLock<Table>,
    /// Names that contain request values. They have their own table, so that traffic cannot displace a rule.
    details: RwLock<Table>,
    /// The same for limit overrides, whose values no rule has opted in to.
    overrides: RwLock<Table>,
    other: Arc<RuleMetrics>,
    has_envoy_names: bool,
    load_successes: Counter,
    load_errors: Counter,
    is_stale: Gauge,
}

#[derive(Default)]
struct Table {
    by_domain: BTreeMap<String, BTreeMap<String, Arc<RuleMetrics>>>,
    names: usize,
}

impl RlsMetrics {
    pub(super) fn new(registry: &MetricRegistry, has_envoy_names: bool) -> Self {
        Self {
            rules: RwLock::default(),
            details: RwLock::default(),
            overrides: RwLock::default(),
            other: Arc::new(RuleMetrics::new(registry, ("other", "other"), false)),
            has_envoy_names,
            load_successes: registry.counter(&names::RLS_CONFIG_LOAD_SUCCESS),
            load_errors: registry.counter(&names::RLS_CONFIG_LOAD_ERROR),
            is_stale: registry.gauge(&names::RLS_CONFIG_STALE),
        }
    }

    pub(super) fn rule(&self, registry: &MetricRegistry, domain: &str, rule: &str) -> Arc<RuleMetrics> {
        self.get_or_create(&self.rules, registry, domain, rule).unwrap_or_else(|| Arc::clone(&self.other))
    }

    pub(super) fn detail(&self, registry: &MetricRegistry, domain: &str, name: &str) -> Option<Arc<RuleMetrics>> {
        self.get_or_create(&self.details, registry, domain, name)
    }

    pub(super) fn overridden(&self, registry: &MetricRegistry, domain: &str, name: &str) -> Option<Arc<RuleMetrics>> {
        self.get_or_create(&self.overrides, registry, domain, name)
    }

    pub(super) fn calls(&self, registry: &MetricRegistry) -> RlsCalls {
        RlsCalls::new(registry, self.has_envoy_names)
    }

    pub(super) fn loaded(&self, registry: &MetricRegistry, is_valid: bool) {
        self.load_successes.increment(is_valid.into());
        self.load_errors.increment((!is_valid).into());
        self.is_stale.set(f64::from(!is_valid));
        if self.has_envoy_names {
            registry.counter(&names::ENVOY_CONFIG_LOAD_SUCCESS).increment(is_valid.into());
            registry.counter(&names::ENVOY_CONFIG_LOAD_ERROR).increment((!is_valid).into());
        }
    }

    fn get_or_create(
        &self,
        table: &RwLock<Table>,
        registry: &MetricRegistry,
        domain: &str,
        name: &str,
    ) -> Option<Arc<RuleMetrics>> {
        let is_missing = |table: &Table| table.names < MAX_NAMES && table.get(domain, name).is_none();

        // A full table takes no write lock, so a flood of new values does not serialize requests.
        if domain.len() + name.len() <= MAX_NAME_BYTES && is_missing(&table.read()) {
            let mut table = table.write();
            if is_missing(&table) {
                let metrics = Arc::new(RuleMetrics::new(registry, (domain, name), self.has_envoy_names));
                table.by_domain.entry(domain.to_owned()).or_default().insert(name.to_owned(), metrics);
                table.names += 1;
            }
        }
        table.read().get(domain, name)
    }
}

impl Table {
    fn get(&self, domain: &str, name: &str) -> Option<Arc<RuleMetrics>> {
        self.by_domain.get(domain)?.get(name).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_bounded_and_request_values_cannot_displace_rules() {
        let registry = MetricRegistry::new();
        let metrics = RlsMetrics::new(&registry, true);
        assert!(metrics.detail(&registry, "d", &"x".repeat(MAX_NAME_BYTES)).is_none());
        let details = (0..2 * MAX_NAMES).filter_map(|user| metrics.detail(&registry, "d", &format!("user_{user}")));
        assert_eq!(details.count(), MAX_NAMES);
        assert!(metrics.detail(&registry, "d", "user_0").is_some());
        assert!(metrics.overridden(&registry, "d", "plan_gold").is_some());

        for rule in (0..MAX_NAMES + 3).chain([0]) {
            metrics.rule(&registry, "d", &rule.to_string()).count(RuleHits { total: 1, ..RuleHits::default() });
        }
        let text = registry.render();
        assert!(text.contains("tollgate_rls_hits_total{domain=\"d\",rule=\"0\"} 2\n"));
        assert!(text.contains("tollgate_rls_hits_total{domain=\"other\",rule=\"other\"} 3\n"));
    }
}
