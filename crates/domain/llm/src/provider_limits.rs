//! Turns a provider's limits into limits of the cluster, which count as the provider does.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Algorithm, Limit, LimitError, LimitName, Pace, Pattern, Quota, Selector, Unit};

use crate::allowance::MINUTE_S;
use crate::{Allowance, PROVIDER_LABEL, Provider, ProviderKind};

/// Bounds of a permit's grace period, which otherwise equals the provider's timeout. The grace period keeps a permit
/// from being reissued while a response is in flight.
const PERMIT_GRACE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// A provider counts a request when it arrives, and some take longer to arrive than others. A window of requests is
/// therefore longer than the provider's by one part in this many, within these bounds.
const MARGIN_SHARE: u32 = 20;
const MARGIN: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// The periods in which Azure checks its RPM, in seconds.
const AZURE_PERIODS_S: [u64; 2] = [1, 10];

/// The name of the limit that `limit` and `time_window` define.
const WINDOW: &str = "window";

/// A provider's rate and concurrency limits, enforced across the cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProviderLimits {
    /// Requests per minute.
    pub rpm: Option<u64>,
    /// Input plus output tokens per minute.
    pub tpm: Option<u64>,
    /// Input tokens per minute.
    pub itpm: Option<u64>,
    /// Output tokens per minute.
    pub otpm: Option<u64>,
    /// Maximum concurrent calls.
    pub concurrency: Option<u64>,
    /// Maximum requests per window, and the window's length in seconds.
    pub per_window: Option<(u64, u64)>,
}

impl ProviderLimits {
    /// The name, unit and rate of each configured limit per minute.
    fn per_minute(self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        let Self { rpm, tpm, itpm, otpm, .. } = self;
        let all = [
            ("rpm", Unit::REQUESTS, rpm),
            ("tpm", "tokens", tpm),
            ("itpm", "input_tokens", itpm),
            ("otpm", "output_tokens", otpm),
        ];
        all.into_iter().filter_map(|(name, unit, rate)| Some((name, unit, rate?)))
    }

    fn rate_of(self, limit: &str) -> Option<u64> {
        self.per_minute().find(|(name, ..)| *name == limit).map(|(.., rate)| rate)
    }
}

impl Provider {
    /// Builds the Tollgate limits that enforce this provider's limits. All prefixes share them.
    ///
    /// # Errors
    /// Fails if a value is invalid for a limit.
    pub fn limits(&self, id: &str) -> Result<Vec<Limit>, LimitError> {
        let mut limits = Vec::new();
        let mut add = |name: &str, unit: &str, algorithm| {
            let selector = Selector { label: PROVIDER_LABEL.to_owned(), any_of: vec![Pattern::new(id)].into() };
            limits.push(Limit {
                selectors: vec![selector],
                unit: Unit::new(unit)?,
                spans_prefixes: true,
                ..Limit::new(LimitName::of_provider(id, name)?, algorithm)
            });
            Ok::<_, LimitError>(())
        };

        let minute = Duration::from_secs(MINUTE_S);
        for (name, unit, rate) in self.limits.per_minute() {
            let rate = self.told_limits.get(name).map_or(rate, |told| rate.min(*told));

            // Anthropic documents a token bucket. Elsewhere, one would send up to twice the rate in the first minute.
            let bucket = Algorithm::TokenBucket(Pace::new(rate, nanos(minute), rate)?);
            add(name, unit, if self.kind == ProviderKind::Anthropic { bucket } else { window(unit, rate, minute)? })?;

            if self.kind == ProviderKind::AzureOpenAi && unit == Unit::REQUESTS {
                // Fewer than 60 requests a minute, or an uneven number, take more than a second.
                let requests = rate.div_ceil(MINUTE_S);
                let period = minute.mul_f64(requests as f64 / rate as f64);
                add("rps", unit, window(unit, requests, period.min(Duration::from_secs(AZURE_PERIODS_S[1])))?)?;
            }
            for (told_name, told) in &self.told_limits {
                let Some(seconds) = period_in(told_name, name) else { continue };
                add(told_name, unit, window(unit, *told, Duration::from_secs(seconds))?)?;
            }
        }
        if let Some((requests, seconds)) = self.limits.per_window {
            add(WINDOW, Unit::REQUESTS, window(Unit::REQUESTS, requests, Duration::from_secs(seconds))?)?;
        }
        if let Some(permits) = self.limits.concurrency {
            let ttl_ns = nanos(self.timeout + self.timeout.clamp(PERMIT_GRACE.0, PERMIT_GRACE.1));
            add("concurrency", Unit::REQUESTS, Algorithm::Concurrency { permits, ttl_ns })?;
        }
        Ok(limits)
    }

    /// Returns whether the capacities that `other` reported also hold for this provider.
    pub fn has_same_capacity(&self, other: &Self) -> bool {
        (&self.base_url, &self.api_key, &self.headers) == (&other.base_url, &other.api_key, &other.headers)
            && self.sealed_headers == other.sealed_headers
            && (self.limits, self.other_models) == (other.limits, other.other_models)
            && self.models.values().map(|model| &model.name).eq(other.models.values().map(|model| &model.name))
    }

    /// Prepares a report for use. Returns `None` if no configured limit counts its unit, or its period is unknown.
    pub fn interpret(&self, told: Allowance) -> Option<Allowance> {
        let (rate, is_requests) = (self.limits.rate_of(told.limit), told.unit == Unit::REQUESTS);
        if self.kind == ProviderKind::AzureOpenAi && is_requests && told.period_s.is_none() {
            // Azure does not always state the period, but the capacity reveals it.
            let whole = told.whole?;
            let period_s = AZURE_PERIODS_S.into_iter().find(|seconds| rate == Some(per_minute(whole, *seconds)));
            return rate.map(|_| Allowance { period_s, ..told });
        }
        (rate.is_some() || is_requests && self.limits.per_window.is_some()).then_some(told)
    }

    /// The names of the limits that would count the same unit over the same period as a report.
    pub fn limits_like(&self, told: &Allowance) -> impl Iterator<Item = String> {
        let has_period = self.limits.per_window.is_some_and(|(_, seconds)| seconds == told.seconds());
        let window = (has_period && told.unit == Unit::REQUESTS).then(|| WINDOW.to_owned());
        window.into_iter().chain([name_of(told)])
    }

    /// Applies a capacity that the provider reported, up to the configured one. Returns `None` if nothing changes.
    /// Providers report limits per model, so this applies only to a provider that serves exactly one model. The
    /// caller must ignore reports about a model that was served as a last resort.
    #[must_use]
    pub fn with_told_limit(&self, told: &Allowance) -> Option<Self> {
        let (configured, whole) = (self.limits.rate_of(told.limit)?, told.whole.filter(|whole| *whole > 0)?);
        if !self.has_one_model() || told.seconds() > MINUTE_S {
            return None;
        }

        let mut told_limits = self.told_limits.clone();
        told_limits.retain(|name, _| name != told.limit && period_in(name, told.limit).is_none());
        let capacities = [(told.limit.to_owned(), per_minute(whole, told.seconds())), (name_of(told), whole)];
        told_limits.extend(capacities.into_iter().filter(|(_, capacity)| *capacity < configured));
        (told_limits != self.told_limits).then(|| Self { told_limits, ..self.clone() })
    }
}

/// A window of tokens has no margin, because a limit of tokens over more than a minute is a budget.
fn window(unit: &str, units: u64, period: Duration) -> Result<Algorithm, LimitError> {
    let has_margin = unit == Unit::REQUESTS && !period.is_zero();
    let margin = if has_margin { (period / MARGIN_SHARE).clamp(MARGIN.0, MARGIN.1) } else { Duration::ZERO };
    let whole_ms = period.saturating_add(margin).as_millis().saturating_mul(1_000_000);
    Ok(Algorithm::SlidingWindow(Quota::new(units, i64::try_from(whole_ms).unwrap_or(i64::MAX))?))
}

/// The name of a reported limit: `rpm` for a minute, and otherwise such as `rpm-10s`.
fn name_of(told: &Allowance) -> String {
    match told.seconds() {
        MINUTE_S => told.limit.to_owned(),
        seconds => format!("{}-{seconds}s", told.limit),
    }
}

/// The seconds in a name from [`name_of`], if it belongs to `limit`.
fn period_in(name: &str, limit: &str) -> Option<u64> {
    name.strip_prefix(limit)?.strip_prefix('-')?.strip_suffix('s')?.parse().ok()
}

fn per_minute(units: u64, seconds: u64) -> u64 {
    units.saturating_mul(MINUTE_S) / seconds
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::tests::provider;

    fn describe(provider: &Provider) -> String {
        let describe = |Limit { name, algorithm, .. }: &Limit| {
            let shape = if algorithm.pace().is_some() { " bucket" } else { "" };
            format!("{} {}/{}{shape}", &name.as_str()[11..], algorithm.capacity(), algorithm.window_ns() as f64 / 1e9)
        };
        let limits = provider.limits("p").expect("valid limits");
        assert!(limits.iter().all(|limit| limit.spans_prefixes && !limit.is_budget()));
        limits.iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    fn rates(rpm: u64) -> ProviderLimits {
        ProviderLimits { rpm: Some(rpm), tpm: Some(900), ..Default::default() }
    }

    fn requests(whole: Option<u64>, period_s: Option<u64>) -> Allowance {
        Allowance { limit: "rpm", unit: Unit::REQUESTS, remaining: 0, whole, period_s }
    }

    #[test]
    fn each_kind_counts_as_it_documents() {
        use ProviderKind::{Anthropic, AzureOpenAi, OpenAi};
        let others = ProviderLimits { per_window: Some((7, 10)), concurrency: Some(8), ..Default::default() };
        for (kind, limits, expected) in [
            (OpenAi, rates(500), "rpm 500/61, tpm 900/60"),
            (Anthropic, rates(500), "rpm 500/60 bucket, tpm 900/60 bucket"),
            (Anthropic, others, "window 7/10.5, concurrency 8/660"),
            (AzureOpenAi, rates(600), "rpm 600/61, rps 10/1.1, tpm 900/60"),
            (AzureOpenAi, rates(100), "rpm 100/61, rps 2/1.3, tpm 900/60"),
            (AzureOpenAi, rates(6), "rpm 6/61, rps 1/10.5, tpm 900/60"),
        ] {
            assert_eq!(describe(&Provider { kind, limits, ..provider(&[]) }), expected);
        }
        for limits in [rates(0), ProviderLimits { per_window: Some((1, 0)), ..others }] {
            assert!(Provider { limits, ..provider(&[]) }.limits("p").is_err());
        }
    }

    #[test]
    fn a_reported_capacity_holds_for_its_period_until_the_next_report() {
        let mut sized = Provider { limits: rates(120), ..provider(&["m"]) };
        for (whole, period_s, expected) in [
            (30, None, Some("rpm 30/61, tpm 900/60")),
            (30, Some(60), None),
            (20, Some(10), Some("rpm 120/61, rpm-10s 20/10.5, tpm 900/60")),
            (1, Some(1), Some("rpm 60/61, rpm-1s 1/1.1, tpm 900/60")),
            (0, None, None),
            (50, Some(86_400), None),
            (500, None, Some("rpm 120/61, tpm 900/60")),
        ] {
            let after = sized.with_told_limit(&requests(Some(whole), period_s));
            assert_eq!(after.as_ref().map(describe).as_deref(), expected, "{whole} in {period_s:?}");
            sized = after.unwrap_or(sized);
        }
        let several = Provider { models: provider(&["m", "n"]).models, ..sized.clone() };
        for other in [several, Provider { other_models: Some(true), ..sized }] {
            assert_eq!(other.with_told_limit(&requests(Some(30), None)), None);
        }
    }

    #[test]
    fn azure_reveals_an_unstated_period_by_its_capacity() {
        let azure = Provider { kind: ProviderKind::AzureOpenAi, limits: rates(120), ..provider(&[]) };
        for (whole, expected) in [(Some(20), Some(10)), (Some(2), Some(1)), (Some(60), Some(60)), (None, None)] {
            assert_eq!(azure.interpret(requests(whole, None)).map(|told| told.seconds()), expected);
        }
    }
}
