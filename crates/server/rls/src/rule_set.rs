//! The loaded rules with their limits and metrics, and the lookup of a request's descriptors in them.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use smallvec::SmallVec;
use tollgate_api_service::{ApiService, Permissions};
use tollgate_limiter::{Limit, LimitName, OnUnavailable};
use tollgate_node::InlineLimit;
use tollgate_telemetry::RuleMetrics;

use crate::descriptors::{Domain, Match, Name, Rate, Rule, Rules, TimeUnit};
use crate::error::RlsError;
use crate::messages::{Descriptor, RateLimitRequest};
use crate::options::Options;

const INVALID_UNIT: &str = "the unit of a limit override must be SECOND, MINUTE, HOUR, DAY, WEEK, MONTH or YEAR";

/// One version of the rules.
pub(crate) struct RuleSet {
    api_service: Arc<ApiService>,
    on_unavailable: OnUnavailable,
    rules: Rules,
    /// Parallel to `rules.all()`; `None` for an unlimited rule.
    prepared: Vec<Option<Prepared>>,
    /// [`Prepared::is_checked`] of all overrides.
    is_override_checked: Arc<AtomicBool>,
}

/// A rate, ready to be enforced and counted.
#[derive(Clone)]
pub(crate) struct Prepared {
    pub rate: Rate,
    pub limit: InlineLimit,
    pub metrics: Arc<RuleMetrics>,
    /// This node has received a check with 0 hits for the rule.
    pub is_checked: Arc<AtomicBool>,
}

/// The result of looking up one descriptor.
#[derive(Default)]
pub(crate) struct Lookup<'a> {
    /// `None` if the descriptor carries its own limit, has no rule, or its rule is replaced.
    pub rule: Option<&'a Rule>,
    /// `None` if no limit applies.
    pub prepared: Option<Cow<'a, Prepared>>,
    pub bucket: Name,
}

impl Lookup<'_> {
    /// Returns whether the descriptor's rule is `unlimited`.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.rule.is_some() && self.prepared.is_none()
    }

    /// Returns whether the descriptor denies a request only together with the request's other quotas.
    pub(crate) fn is_quota(&self, options: &Options) -> bool {
        !self.is_unlimited() && (options.quota_mode || self.rule.is_some_and(|rule| rule.quota_mode))
    }
}

impl RuleSet {
    pub(crate) fn new(api_service: &Arc<ApiService>, rules: Rules, on_unavailable: OnUnavailable) -> Self {
        for warning in rules.warnings() {
            tracing::warn!(%warning, "possible mistake in the rate limit service rules");
        }
        if rules.domains() == 0 {
            tracing::warn!("the rate limit service has no rules and allows every request");
        }

        let prepare = |rule: &Rule| {
            let rate = rule.rate?;
            let limit = Limit { shadow: rule.shadow_mode, ..limit_of(&rate, on_unavailable) }.into();
            let metrics = api_service.telemetry().rls_rule(&rule.domain, &rule.path);
            Some(Prepared { rate, limit, metrics, is_checked: Arc::default() })
        };
        let prepared = rules.all().iter().map(prepare).collect();
        Self {
            api_service: Arc::clone(api_service),
            on_unavailable,
            rules,
            prepared,
            is_override_checked: Arc::default(),
        }
    }

    /// Looks up the descriptors, in order. Returns `None` for an unknown domain.
    pub(crate) fn look_up(
        &self,
        permissions: &Permissions,
        request: &RateLimitRequest,
    ) -> Result<Option<Vec<Lookup<'_>>>, RlsError> {
        let name = str::from_utf8(&request.domain).unwrap_or_default();
        let Some(domain) = self.rules.domain(name) else { return Ok(None) };
        let mut lookups = Vec::with_capacity(request.descriptors.len());
        for descriptor in &request.descriptors {
            lookups.push(self.look_up_one(permissions, (name, domain), descriptor)?);
        }

        // A rule that is itself replaced still replaces others.
        let replaced: Vec<_> =
            lookups.iter().filter_map(|lookup| lookup.rule).flat_map(|rule| &rule.replaces).collect();
        for lookup in &mut lookups {
            if lookup.rule.is_some_and(|rule| rule.rate.is_some() && replaced.contains(&&rule.name)) {
                *lookup = Lookup::default();
            }
        }
        Ok(Some(lookups))
    }

    fn look_up_one(
        &self,
        permissions: &Permissions,
        (name, domain): (&str, &Domain),
        descriptor: &Descriptor,
    ) -> Result<Lookup<'_>, RlsError> {
        let telemetry = self.api_service.telemetry();
        let entries: SmallVec<_, 8> = descriptor.entries.iter().map(|entry| (&*entry.key, &*entry.value)).collect();
        let detail = |metric: &Name| telemetry.rls_detail(name, &String::from_utf8_lossy(metric));

        if let Some(limit) = &descriptor.limit {
            let unit = TimeUnit::from_number(limit.unit).ok_or_else(|| RlsError::Invalid(INVALID_UNIT.to_owned()))?;
            let rate = Rate::fixed_window(limit.requests_per_unit, unit);
            let limit = self.api_service.keyed_limit(permissions, limit_of(&rate, self.on_unavailable))?;
            let (Match { bucket, metric, .. }, keys) = domain.overridden(&entries);
            let metrics = telemetry.rls_override(name, &String::from_utf8_lossy(&metric));
            let metrics = metrics.or_else(|| detail(&keys)).unwrap_or_else(|| telemetry.rls_rule(name, "other"));
            let prepared = Prepared { rate, limit, metrics, is_checked: Arc::clone(&self.is_override_checked) };
            return Ok(Lookup { rule: None, prepared: Some(Cow::Owned(prepared)), bucket });
        }

        let Some(Match { rule: Some(index), bucket, metric }) = self.rules.find(domain, &entries) else {
            return Ok(Lookup::default());
        };
        let mut prepared = self.prepared[index].as_ref().map(Cow::Borrowed);
        if let Some(prepared) = &mut prepared
            && !metric.is_empty()
            && let Some(metrics) = detail(&metric)
        {
            prepared.to_mut().metrics = metrics;
        }
        Ok(Lookup { rule: Some(&self.rules.all()[index]), prepared, bucket })
    }
}

/// Builds the limit that enforces `rate`.
fn limit_of(rate: &Rate, on_unavailable: OnUnavailable) -> Limit {
    Limit { is_ban: rate.capacity() == 0, on_unavailable, ..Limit::new(LimitName::inline(), rate.algorithm) }
}
