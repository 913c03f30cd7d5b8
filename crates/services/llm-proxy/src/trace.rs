//! Builds the record of a call while it runs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_llm::{AnswerSource, CallFailure, CallRecord, Candidate, Charge, SpendAmount, Usage};

use crate::CallSpan;
use crate::call::{CallCost, CostObserver};
use crate::tracker::Tracker;

/// A call record in progress. It is stored when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Trace(Arc<Inner>);

struct Inner {
    /// `None` if the record is not stored.
    tracker: Option<Arc<Tracker>>,
    is_discarded: AtomicBool,
    started: Instant,
    /// When the latest attempt was sent.
    sent: Mutex<Option<Instant>>,
    record: Mutex<CallRecord>,
    /// The providers for which the route chooses another model, each with that model.
    chosen_models: Mutex<Vec<(String, String)>>,
    failed_fallback: Mutex<Option<FailedFallback>>,
    /// The latest failure of each provider that was sent the call, with its model.
    provider_failures: Mutex<BTreeMap<String, (String, CallFailure)>>,
    /// What the call holds in its cost limit.
    held_micros: Mutex<u64>,
    /// The amount of each attempt that was sent.
    amounts: Mutex<Vec<SpendAmount>>,
    cost_observer: OnceLock<CostObserver>,
    span: Mutex<Option<CallSpan>>,
    #[expect(dead_code, reason = "counts the call as in flight until dropped")]
    in_flight: Arc<()>,
}

/// The latest failure of a provider that was not a call's first choice.
#[derive(Clone)]
pub(crate) struct FailedFallback {
    pub(crate) provider: String,
    /// A sentence that names the provider.
    pub(crate) reason: String,
}

impl Trace {
    /// Starts a record. The call counts as abandoned until another outcome is set.
    pub(crate) fn new(tracker: Option<Arc<Tracker>>, in_flight: Arc<()>, record: CallRecord) -> Self {
        let record = CallRecord { error: Some(CallFailure::Abandoned), ..record };
        Self(Arc::new(Inner {
            tracker,
            in_flight,
            is_discarded: AtomicBool::new(false),
            chosen_models: Mutex::default(),
            failed_fallback: Mutex::default(),
            provider_failures: Mutex::default(),
            held_micros: Mutex::default(),
            amounts: Mutex::default(),
            cost_observer: OnceLock::new(),
            span: Mutex::default(),
            started: Instant::now(),
            sent: Mutex::default(),
            record: Mutex::new(record),
        }))
    }

    /// Attaches a span, which ends with the record.
    pub(crate) fn set_span(&self, span: CallSpan) {
        *self.0.span.lock() = Some(span);
    }

    /// Shows a response, or the data of an event, to the span.
    pub(crate) fn response(&self, json: &[u8]) {
        if let Some(span) = &mut *self.0.span.lock() {
            span.response(json);
        }
    }

    /// Sets the model, and the providers that can serve it.
    pub(crate) fn asks(&self, model: &str, candidates: &[Candidate]) {
        model.clone_into(&mut self.0.record.lock().model);
        let chosen = candidates.iter().filter(|candidate| candidate.model_for(model) != model);
        *self.0.chosen_models.lock() =
            chosen.map(|candidate| (candidate.id.clone(), candidate.model_for(model).to_owned())).collect();
    }

    /// Records that a request to a provider failed.
    pub(crate) fn provider_failed(&self, provider: &str, model: &str, failure: CallFailure) {
        self.0.provider_failures.lock().insert(provider.to_owned(), (model.to_owned(), failure));
    }

    /// Records the failure of a fallback provider.
    pub(crate) fn fallback_failed(&self, failure: FailedFallback) {
        *self.0.failed_fallback.lock() = Some(failure);
    }

    /// Returns the latest failure of a fallback provider.
    pub(crate) fn failed_fallback(&self) -> Option<FailedFallback> {
        self.0.failed_fallback.lock().clone()
    }

    /// Counts an attempt at a provider.
    pub(crate) fn attempt(&self, candidate: &Candidate) {
        self.0.record.lock().attempts += 1;
        *self.0.sent.lock() = Some(Instant::now());
        self.provider(&candidate.id);
        if let Some(span) = &mut *self.0.span.lock() {
            span.attempt(candidate);
        }
    }

    /// Returns when the latest attempt was sent, or `None` before the first.
    pub(crate) fn sent(&self) -> Option<Instant> {
        *self.0.sent.lock()
    }

    /// Returns the time until the latest attempt was sent, or zero before the first.
    pub(crate) fn waited(&self) -> Duration {
        self.sent().map_or(Duration::ZERO, |sent| sent - self.0.started)
    }

    /// Sets the provider.
    pub(crate) fn provider(&self, provider: &str) {
        provider.clone_into(&mut self.0.record.lock().provider);
    }

    /// Adds the charge of an attempt.
    pub(crate) fn charge(&self, charge: &Charge) {
        let mut record = self.0.record.lock();
        record.input_tokens = record.input_tokens.saturating_add(charge.input);
        record.output_tokens = record.output_tokens.saturating_add(charge.output);
        record.cost_micros = record.cost_micros.saturating_add(charge.cost_micros);
    }

    /// Adds an attempt's worst case to what the call holds, and returns the most that the call can cost.
    pub(crate) fn hold(&self, micros: u64) -> u64 {
        let mut held = self.0.held_micros.lock();
        *held = held.saturating_add(micros);
        *held
    }

    /// Replaces an attempt's worst case with its charge.
    pub(crate) fn release(&self, held_micros: u64, charge: &Charge) {
        let mut held = self.0.held_micros.lock();
        *held = held.saturating_sub(held_micros).saturating_add(charge.cost_micros);
    }

    /// Sets the observer of the cost, once.
    pub(crate) fn observe_cost(&self, observer: CostObserver) {
        self.0.cost_observer.get_or_init(|| observer);
    }

    /// Sets the amount of the attempt with this `number`, or adds an attempt. Returns its number.
    pub(crate) fn set_amount(&self, number: Option<usize>, amount: SpendAmount) -> usize {
        let mut amounts = self.0.amounts.lock();
        let number = number.unwrap_or_else(|| {
            amounts.push(amount);
            amounts.len() - 1
        });
        amounts[number] = amount;
        self.0.cost_observer.get().inspect(|observer| observer(total(&amounts)));
        number
    }

    /// Returns the cost so far.
    pub(crate) fn cost(&self) -> CallCost {
        total(&self.0.amounts.lock())
    }

    /// Records that a cached or shared response was served.
    pub(crate) fn answered_by(&self, source: AnswerSource, provider: &str, usage: Usage) {
        let mut record = self.0.record.lock();
        (record.source, record.error) = (source, None);
        (record.input_tokens, record.output_tokens) = (usage.input, usage.output);
        provider.clone_into(&mut record.provider);
    }

    /// Sets the outcome.
    pub(crate) fn end(&self, error: Option<CallFailure>) {
        self.0.record.lock().error = error;
    }

    /// Leaves the call out of the records, the statistics and the spans.
    pub(crate) fn discard(&self) {
        self.0.is_discarded.store(true, Ordering::Relaxed);
    }

    /// Returns the token usage so far.
    pub(crate) fn usage(&self) -> Usage {
        let record = self.0.record.lock();
        Usage { input: record.input_tokens, output: record.output_tokens, ..Usage::default() }
    }
}

fn total(amounts: &[SpendAmount]) -> CallCost {
    let mut sum = SpendAmount::default();
    amounts.iter().for_each(|amount| sum += *amount);
    let SpendAmount { input_tokens, output_tokens, cost_micros, estimated_calls, .. } = sum;
    CallCost { input_tokens, output_tokens, cost_micros, is_estimated: estimated_calls > 0 }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if *self.is_discarded.get_mut() {
            return;
        }
        let mut record = std::mem::take(&mut *self.record.lock());
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        record.latency_ms = millis(self.started.elapsed());
        record.waited_ms = self.sent.get_mut().map_or(0, |sent| millis(sent - self.started));
        if let Some(span) = self.span.get_mut().take() {
            span.end(&record);
        }
        if let Some(tracker) = &self.tracker {
            // The record names only the last provider. A fallback or a stale response must not hide an outage.
            for (provider, (model, failure)) in std::mem::take(self.provider_failures.get_mut()) {
                if provider != record.provider || record.source == AnswerSource::StaleCache {
                    tracker.count(&CallRecord { provider, model, error: Some(failure), ..CallRecord::default() });
                }
            }
            let chosen = self.chosen_models.get_mut().drain(..).find(|(provider, _)| *provider == record.provider);
            record.model = chosen.map_or(record.model, |(_, model)| model);
            record.fallback_error = self.failed_fallback.get_mut().take().map(|failure| failure.reason);
            tracker.note(record);
        }
    }
}
