//! Metrics for LLM calls, by provider and model.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::registry::MetricRegistry;
use super::series::OTHER;
use crate::names;

/// Maximum number of models with their own series.
const MAX_MODELS: usize = 200;

/// How long a model stays marked as slow after its last call.
const MEMORY: Duration = Duration::from_secs(60);

/// Counters of the models that were called.
#[derive(Default)]
pub(super) struct LlmMetrics(Mutex<BTreeMap<(String, String), Model>>);

struct Model {
    /// Call counters by outcome. The set of outcomes is small.
    calls: BTreeMap<String, Counter>,
    input_tokens: Counter,
    output_tokens: Counter,
    cost_micros: Counter,
    slow: Gauge,
    /// When a call last reported the model as slow.
    slow_at: Option<Instant>,
    totals: LlmTotals,
}

/// A model's call totals since startup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LlmTotals {
    /// All calls.
    pub calls: u64,
    /// Calls without a successful response.
    pub failed: u64,
    /// Input and output tokens reported by the provider.
    pub tokens: u64,
    /// Tokens saved by reusing responses.
    pub tokens_saved: u64,
    /// Cost, in millionths of a dollar.
    pub cost_micros: u64,
}

/// A call to an AI provider.
#[derive(Clone, Copy, Debug)]
pub struct LlmCall<'a> {
    /// The provider.
    pub provider: &'a str,
    /// The model name that the client requested.
    pub model: &'a str,
    /// True if the call succeeded.
    pub is_answered: bool,
    /// `answered`, `cached`, or the class of an error.
    pub outcome: &'a str,
    /// Billed input tokens.
    pub input_tokens: u64,
    /// Billed output tokens.
    pub output_tokens: u64,
    /// Tokens saved by reusing an existing response.
    pub tokens_saved: u64,
    /// Cost, in millionths of a dollar.
    pub cost_micros: u64,
    /// Whether the model is much slower than usual; `None` if this call did not measure it.
    pub is_slow: Option<bool>,
}

impl LlmMetrics {
    pub(super) fn count(&self, registry: &MetricRegistry, call: &LlmCall<'_>) {
        let mut models = self.0.lock();
        let key = (call.provider.to_owned(), call.model.to_owned());

        // Clients can send any model name, so a model gets a series only after a successful response.
        let is_unknown = !models.contains_key(&key) && (!call.is_answered || models.len() >= MAX_MODELS);
        let key = if is_unknown { (key.0, OTHER.to_owned()) } else { key };
        let labels = [("provider", key.0.as_str()), ("model", key.1.as_str())];
        let calls =
            |outcome: &str| registry.counter_of(&names::LLM_CALLS, &[labels[0], labels[1], ("outcome", outcome)]);
        let tokens = |kind| registry.counter_of(&names::LLM_TOKENS, &[labels[0], labels[1], ("kind", kind)]);
        let new = || Model {
            calls: BTreeMap::new(),
            input_tokens: tokens("input"),
            output_tokens: tokens("output"),
            cost_micros: registry.counter_of(&names::LLM_COST, &labels),
            slow: registry.gauge_of(&names::LLM_SLOW, &labels),
            slow_at: None,
            totals: LlmTotals::default(),
        };
        let model = match models.get_mut(&key) {
            Some(model) => model,
            None => models.entry(key.clone()).or_insert(new()),
        };
        match model.calls.get(call.outcome) {
            Some(counter) => counter.increment(1),
            None => {
                let counter = calls(call.outcome);
                counter.increment(1);
                model.calls.insert(call.outcome.to_owned(), counter);
            }
        }
        model.input_tokens.increment(call.input_tokens);
        model.output_tokens.increment(call.output_tokens);
        model.cost_micros.increment(call.cost_micros);
        if let Some(is_slow) = call.is_slow {
            model.slow_at = is_slow.then(Instant::now);
            model.slow.set(f64::from(u8::from(is_slow)));
        }

        let totals = &mut model.totals;
        totals.calls += 1;
        totals.failed += u64::from(!call.is_answered);
        totals.tokens += call.input_tokens + call.output_tokens;
        totals.tokens_saved += call.tokens_saved;
        totals.cost_micros += call.cost_micros;
    }

    /// Returns call totals by provider and model.
    pub(super) fn totals(&self) -> Vec<((String, String), LlmTotals)> {
        self.0.lock().iter().map(|(of, model)| (of.clone(), model.totals)).collect()
    }

    /// Returns the slow `(provider, model)` pairs, after clearing expired marks.
    pub(super) fn slow(&self) -> BTreeSet<(String, String)> {
        let mut models = self.0.lock();
        for model in models.values_mut().filter(|model| model.slow_at.is_some_and(|at| at.elapsed() > MEMORY)) {
            model.slow_at = None;
            model.slow.set(0.0);
        }
        models.iter().filter(|(_, model)| model.slow_at.is_some()).map(|(of, _)| of.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_model_that_nobody_calls_any_more_is_forgotten() {
        let (registry, metrics) = (MetricRegistry::new(), LlmMetrics::default());
        metrics.count(&registry, &LlmCall { is_slow: Some(true), ..call("m") });
        metrics.count(&registry, &call("other"));
        let slow = r#"tollgate_llm_slow{provider="p",model="m"} 1"#;
        assert!(registry.render().contains(slow));
        assert_eq!(metrics.slow(), BTreeSet::from([("p".to_owned(), "m".to_owned())]));
        tokio::time::advance(MEMORY + Duration::from_secs(1)).await;
        assert_eq!(metrics.slow(), BTreeSet::new());
        assert!(!registry.render().contains(slow));
    }

    fn call(model: &str) -> LlmCall<'_> {
        LlmCall {
            provider: "p",
            model,
            is_answered: true,
            outcome: "answered",
            input_tokens: 2,
            output_tokens: 1,
            tokens_saved: 0,
            cost_micros: 0,
            is_slow: None,
        }
    }

    #[test]
    fn models_beyond_the_most_are_counted_together() {
        let (registry, metrics) = (MetricRegistry::new(), LlmMetrics::default());
        for model in 0..MAX_MODELS + 5 {
            metrics.count(&registry, &call(&format!("m{model}")));
        }
        let text = registry.render();
        let has = |line: &str| assert!(text.lines().any(|other| other == line), "{line}");
        has(r#"tollgate_llm_calls_total{provider="p",model="m0",outcome="answered"} 1"#);
        has(r#"tollgate_llm_calls_total{provider="p",model="other",outcome="answered"} 5"#);
        has(r#"tollgate_llm_tokens_total{provider="p",model="other",kind="input"} 10"#);
        let (_, others) = metrics.totals().pop().expect("there are some");
        assert_eq!((others.calls, others.tokens, others.failed), (5, 15, 0));
    }
}
