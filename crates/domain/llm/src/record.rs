//! Call records and their aggregate statistics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of models with their own statistics.
const MAX_MODELS: usize = 1_000;

/// The name under which all other models are counted.
const OTHER: &str = "other";

/// Weights of each call in the short-term and long-term latency averages.
const FAST: f64 = 0.1;
const SLOW: f64 = 0.005;

/// Number of calls before degradation detection starts.
const MIN_CALLS: u64 = 20;

/// Latency above 1.5 times the long-term average accumulates. A total of five times the average signals degradation
/// (CUSUM; E. S. Page, Continuous Inspection Schemes, 1954).
const SLACK: f64 = 0.5;
const ALARM: f64 = 5.0;

/// Maximum contribution of one call, so that a single slow response does not signal degradation.
const MAX_RISE: f64 = 2.0;

/// The source of a response.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AnswerSource {
    /// A provider.
    #[default]
    Provider,
    /// An identical concurrent call.
    Shared,
    /// A fresh cache entry.
    Cache,
    /// A stale cache entry.
    StaleCache,
}

/// Error class of a call.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CallFailure {
    /// Tollgate or the provider rejected the request as invalid.
    Invalid,
    /// A Tollgate or provider limit denied the call.
    Limited,
    /// The provider was unreachable or failed, or its circuit breaker is open.
    Provider,
    /// The call timed out.
    Timeout,
    /// The response was interrupted.
    BrokenOff,
    /// The client disconnected.
    Abandoned,
}

impl CallFailure {
    /// The name used in records and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::Limited => "limited",
            Self::Provider => "provider",
            Self::Timeout => "timeout",
            Self::BrokenOff => "broken_off",
            Self::Abandoned => "abandoned",
        }
    }
}

/// The record of one call. Contains no request or response content.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct CallRecord {
    /// When the call started, in Unix milliseconds.
    pub at_ms: i64,
    /// The caller's prefix and token name.
    pub tenant: String,
    /// The call's context, such as the calling function.
    pub context: String,
    /// The provider that responded, or the last one tried.
    pub provider: String,
    /// The client-facing model name, or the provider's model if the route chose it.
    pub model: String,
    /// Time until the response was complete, in milliseconds.
    pub latency_ms: u64,
    /// Number of input tokens.
    pub input_tokens: u64,
    /// Number of output tokens.
    pub output_tokens: u64,
    /// Cost in millionths of a dollar.
    pub cost_micros: u64,
    /// Number of requests sent to providers.
    pub attempts: u32,
    /// The source of the response.
    pub source: AnswerSource,
    /// The error class, or `None` on success.
    pub error: Option<CallFailure>,
    /// Why a provider could not take over from another. It is not stored, because a provider may quote the request.
    #[serde(skip)]
    pub fallback_error: Option<String>,
    /// Whether the call ran in a provider batch, which has no latency of its own.
    #[serde(skip)]
    pub is_batched: bool,
    /// The part of the latency before the last attempt, such as a wait for a limit. It says nothing about the provider.
    #[serde(skip)]
    pub waited_ms: u64,
}

/// Aggregate statistics for one provider and model.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelStats {
    /// Total number of calls.
    pub calls: u64,
    /// Call counts by error class.
    pub errors: BTreeMap<CallFailure, u64>,
    /// Call counts by response source.
    pub sources: BTreeMap<AnswerSource, u64>,
    /// Tokens consumed at providers.
    pub tokens: u64,
    /// Tokens of cached and shared responses.
    pub tokens_saved: u64,
    /// Total cost in millionths of a dollar.
    pub cost_micros: u64,
    /// Number of retries.
    pub retries: u64,
    /// Number of calls that succeeded after a retry.
    pub rescued: u64,
    /// Number of calls in which a fallback provider failed.
    pub failed_fallbacks: u64,
    /// The reason for the latest of those.
    pub last_fallback_error: Option<String>,
    /// Latency of successful provider calls.
    pub latency: LatencyTrend,
}

/// Short-term and long-term latency averages, with degradation detection.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LatencyTrend {
    calls: u64,
    fast_ms: f64,
    slow_ms: f64,
    rises: f64,
}

impl LatencyTrend {
    fn add(&mut self, latency_ms: f64) {
        self.calls += 1;
        if self.calls == 1 {
            (self.fast_ms, self.slow_ms) = (latency_ms, latency_ms);
            return;
        }

        // Start with a plain mean, so that an early outlier fades quickly.
        let share = |usual: f64| usual.max(1.0 / self.calls as f64);
        if self.calls > MIN_CALLS {
            let rise = (latency_ms / self.slow_ms.max(1.0) - 1.0).min(MAX_RISE);
            self.rises = (self.rises + rise - SLACK).clamp(0.0, 2.0 * ALARM);
        }
        self.fast_ms += share(FAST) * (latency_ms - self.fast_ms);
        self.slow_ms += share(SLOW) * (latency_ms - self.slow_ms);
    }

    /// Returns the short-term average latency (about 10 calls), in milliseconds.
    pub fn recent_ms(&self) -> f64 {
        self.fast_ms
    }

    /// Returns the long-term average latency (about 200 calls), in milliseconds.
    pub fn usual_ms(&self) -> f64 {
        self.slow_ms
    }

    /// Returns whether latency is persistently well above the long-term average.
    pub fn is_degraded(&self) -> bool {
        self.rises >= ALARM
    }
}

/// Call statistics by provider and model.
#[derive(Clone, Debug, Default)]
pub struct CallStats {
    models: BTreeMap<(String, String), ModelStats>,
}

impl CallStats {
    /// Records a call and returns the updated statistics of its model.
    pub fn add(&mut self, record: &CallRecord) -> &ModelStats {
        let key = (record.provider.clone(), record.model.clone());

        // Track a model only after a successful call, because clients can send arbitrary names.
        let is_unknown = !self.models.contains_key(&key) && (record.error.is_some() || self.models.len() >= MAX_MODELS);
        let key = if is_unknown { (key.0, OTHER.to_owned()) } else { key };
        let stats = self.models.entry(key).or_default();
        stats.calls += 1;
        if let Some(error) = record.error {
            *stats.errors.entry(error).or_default() += 1;
        }
        *stats.sources.entry(record.source).or_default() += 1;
        let tokens = record.input_tokens.saturating_add(record.output_tokens);
        let retries = u64::from(record.attempts.saturating_sub(1));
        stats.retries += retries;
        stats.rescued += u64::from(retries > 0 && record.error.is_none());
        if record.fallback_error.is_some() {
            stats.failed_fallbacks += 1;
            stats.last_fallback_error.clone_from(&record.fallback_error);
        }
        if record.source != AnswerSource::Provider {
            stats.tokens_saved = stats.tokens_saved.saturating_add(tokens);
            return stats;
        }
        stats.tokens = stats.tokens.saturating_add(tokens);
        stats.cost_micros = stats.cost_micros.saturating_add(record.cost_micros);
        if record.error.is_none() && !record.is_batched {
            stats.latency.add(record.latency_ms.saturating_sub(record.waited_ms) as f64);
        }
        stats
    }

    /// Returns the statistics, keyed by provider and model.
    pub fn models(&self) -> &BTreeMap<(String, String), ModelStats> {
        &self.models
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(latency_ms: u64) -> CallRecord {
        let (provider, model) = ("p".to_owned(), "m".to_owned());
        CallRecord {
            provider,
            model,
            latency_ms,
            input_tokens: 10,
            output_tokens: 5,
            attempts: 1,
            ..Default::default()
        }
    }

    fn stats(calls: &[CallRecord]) -> ModelStats {
        let mut stats = CallStats::default();
        for call in calls {
            stats.add(call);
        }
        stats.models()[&("p".to_owned(), "m".to_owned())].clone()
    }

    #[test]
    fn answers_that_cost_nothing_are_savings() {
        let found = stats(&[
            call(100),
            CallRecord { source: AnswerSource::Cache, attempts: 0, ..call(0) },
            CallRecord { attempts: 3, ..call(100) },
            CallRecord { attempts: 2, error: Some(CallFailure::Provider), output_tokens: 0, ..call(100) },
        ]);
        assert_eq!((found.calls, found.tokens, found.tokens_saved), (4, 40, 15));
        assert_eq!((found.retries, found.rescued), (3, 1));
        assert_eq!(found.errors, BTreeMap::from([(CallFailure::Provider, 1)]));
    }

    #[test]
    fn a_model_is_degraded_while_it_takes_much_longer_than_usual() {
        let usual = vec![call(100); 200];
        for (claim, later, expected) in [
            ("as usual", vec![call(120); 50], false),
            ("one slow call", vec![call(50_000)], false),
            ("three times as slow", vec![call(300); 5], true),
            ("waits for a limit", vec![CallRecord { waited_ms: 9_000, ..call(9_100) }; 5], false),
            ("over again", [vec![call(300); 5], vec![call(100); 20]].concat(), false),
        ] {
            let found = stats(&[usual.clone(), later].concat());
            assert_eq!(found.latency.is_degraded(), expected, "{claim}: {:?}", found.latency);
        }
    }
}
