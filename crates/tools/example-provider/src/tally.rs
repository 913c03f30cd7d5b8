//! Counts the example provider's calls and tokens.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::Script;

#[derive(Debug, Default)]
pub(crate) struct Tally(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    answered: u64,
    refused: u64,
    input_tokens: u64,
    output_tokens: u64,
    /// Faults injected per message, for `/fail` and `/slow`.
    misbehaved: BTreeMap<String, u64>,
}

impl Tally {
    /// Returns the error status to inject for this call, if any.
    pub(crate) fn refusal(&self, text: &str, script: &Script) -> Option<StatusCode> {
        let status = StatusCode::from_u16(script.status?).ok()?;
        if script.failures.is_some_and(|wanted| !self.is_among_first(text, wanted)) {
            return None;
        }
        self.0.lock().refused += 1;
        Some(status)
    }

    /// Counts a call with this message. Returns true for the first `calls` of them.
    pub(crate) fn is_among_first(&self, text: &str, calls: u64) -> bool {
        let mut counts = self.0.lock();
        let seen = counts.misbehaved.entry(text.to_owned()).or_default();
        let is_first = *seen < calls;
        *seen += u64::from(is_first);
        is_first
    }

    pub(crate) fn count(&self, input_tokens: u64, output_tokens: u64) {
        let mut counts = self.0.lock();
        counts.answered += 1;
        counts.input_tokens += input_tokens;
        counts.output_tokens += output_tokens;
    }

    pub(crate) fn told(&self) -> Value {
        let Counts { answered, refused, input_tokens, output_tokens, .. } = &*self.0.lock();
        json!({"answered": answered, "refused": refused, "input_tokens": input_tokens, "output_tokens": output_tokens})
    }
}
