//! Lowers a `max_tokens` that Tollgate has added, until the provider accepts it.

use tollgate_llm::{Candidate, ProviderError, ProviderKind};

use crate::prepared::{ASSUMED_MAXIMUM, Prepared};
use crate::recent::Recent;

/// A cap is halved down to this while it exceeds the context window.
const MIN_HALVED_CAP: u64 = 256;

/// The caps that one attempt may still try.
pub(crate) struct CapSearch<'a> {
    candidate: &'a Candidate,
    /// The rejections of recent calls, so that each call need not repeat them.
    rejections: &'a Recent,
    /// A cap that every model takes.
    usual_cap: u64,
    pub(crate) largest: u64,
    /// The lowest cap that the model seems to reject for any prompt.
    too_high: Option<u64>,
}

impl<'a> CapSearch<'a> {
    /// Starts below the caps that the model has recently rejected, if the call `is_uncapped`.
    pub(crate) fn new(candidate: &'a Candidate, rejections: &'a Recent, usual_cap: u64, is_uncapped: bool) -> Self {
        let mut search = Self { candidate, rejections, usual_cap, largest: u64::MAX, too_high: None };
        let caps = (0..ASSUMED_MAXIMUM.ilog2()).map(|halvings| ASSUMED_MAXIMUM >> halvings);
        let caps = caps.take_while(|cap| is_uncapped && *cap > usual_cap);
        if let Some(rejected) = caps.filter(|cap| search.with_key(*cap, Recent::contains)).last() {
            search.largest = usual_cap.max(rejected / 2);
        }
        search
    }

    /// Halves the cap if it may have caused the `error`. Returns whether to try again.
    pub(crate) fn lower(&mut self, prepared: &Prepared<'_>, error: &ProviderError) -> bool {
        let Some(cap) = prepared.cap else { return false };
        let Candidate { provider, model, .. } = self.candidate;

        // Each server has its own words for a cap above its maximum, or above the account's tokens per minute.
        let is_about_tokens = error.exceeds_context()
            || matches!(error.status, 400 | 413 | 422) && error.summary().to_lowercase().contains("token");
        if cap > self.usual_cap && provider.spec(model).max_output.is_none() && is_about_tokens {
            self.largest = self.usual_cap.max(cap / 2);
            self.too_high = (prepared.input_bound(None) <= cap / 2).then_some(cap).or(self.too_high);
            return true;
        }

        // Servers such as vLLM require the prompt and the cap together to fit in the context window.
        let should_halve =
            provider.kind == ProviderKind::OpenAiCompatible && error.exceeds_context() && cap / 2 >= MIN_HALVED_CAP;
        if should_halve {
            self.largest = cap / 2;
        }
        should_halve
    }

    /// Remembers the rejections, once a lower cap has shown that they were the cap's.
    pub(crate) fn confirm(&self) {
        if let Some(cap) = self.too_high {
            self.with_key(cap.next_power_of_two(), Recent::insert);
        }
    }

    fn with_key(&self, cap: u64, action: fn(&Recent, &[&[u8]]) -> bool) -> bool {
        let Candidate { provider, model, .. } = self.candidate;
        action(self.rejections, &[provider.base_url.as_bytes(), model.name.as_bytes(), &cap.to_le_bytes()])
    }
}
