//! What providers have reported to be left for each model. One model's shortage must not lower a limit that all share.
//!
//! A node learns only from its own responses. A report replaces the previous one, and counts from its arrival: the
//! refill during its call is assumed to equal what was sent meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_limiter::Unit;
use tollgate_llm::{Candidate, Charge, Remainder};

/// Maximum number of models with a report. The reports for further models are ignored.
const MAX_MODELS: usize = 4_096;

/// The latest report for each provider ID and model.
#[derive(Default)]
pub(crate) struct Remainders(Mutex<BTreeMap<(String, String), Report>>);

struct Report {
    /// When its call was sent.
    sent: Instant,
    received: Instant,
    by_unit: Vec<(&'static str, Remainder)>,
}

impl Report {
    fn is_current(&self) -> bool {
        self.by_unit.iter().any(|(_, remainder)| !remainder.is_expired(self.received.elapsed()))
    }
}

/// The cost of one call in a unit.
pub(crate) fn cost_in(unit: &str, amount: &Charge) -> u64 {
    if unit == Unit::REQUESTS { 1 } else { amount.of(unit) }
}

fn key_of(candidate: &Candidate) -> (String, String) {
    (candidate.id.clone(), candidate.model.name.clone())
}

impl Remainders {
    /// Records the remainders of a response, unless a later call already has one.
    pub(crate) fn record(&self, candidate: &Candidate, by_unit: Vec<(&'static str, Remainder)>, sent: Instant) {
        let (key, mut reports) = (key_of(candidate), self.0.lock());
        if reports.len() >= MAX_MODELS {
            reports.retain(|_, report| report.is_current());
        }
        if reports.get(&key).map_or(reports.len() < MAX_MODELS, |last| last.sent <= sent) {
            reports.insert(key, Report { sent, received: Instant::now(), by_unit });
        }
    }

    /// Returns whether a report may hold back a call.
    pub(crate) fn has(&self, candidate: &Candidate) -> bool {
        let reports = self.0.lock();
        !reports.is_empty() && reports.get(&key_of(candidate)).is_some_and(Report::is_current)
    }

    /// Takes a call's units, and returns when the report that they came from was received. Fails with the wait.
    pub(crate) fn take(&self, candidate: &Candidate, amount: &Charge, is_batch: bool) -> Result<Instant, Duration> {
        let mut reports = self.0.lock();
        let Some(Report { received, by_unit, .. }) = reports.get_mut(&key_of(candidate)) else {
            return Ok(Instant::now());
        };
        let waits = by_unit.iter().map(|(unit, left)| left.wait(cost_in(unit, amount), is_batch, received.elapsed()));
        if let Some(wait) = waits.max().filter(|wait| !wait.is_zero()) {
            return Err(wait);
        }
        by_unit.iter_mut().for_each(|(unit, left)| left.take(cost_in(unit, amount)));
        Ok(*received)
    }

    /// Refunds the units of a call that was not sent, unless another report has arrived since.
    pub(crate) fn refund(&self, candidate: &Candidate, amount: &Charge, received: Instant) {
        if let Some(report) = self.0.lock().get_mut(&key_of(candidate)).filter(|report| report.received == received) {
            report.by_unit.iter_mut().for_each(|(unit, left)| left.refund(cost_in(unit, amount)));
        }
    }
}
