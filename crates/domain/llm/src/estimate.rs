//! Estimates the token usage of a call before it is sent.

use std::collections::{BTreeMap, VecDeque};

use crate::Usage;

/// Default bytes per token for a model without history.
const BYTES_PER_TOKEN: f64 = 3.2;

/// Plausible range of bytes per token. Without it, a provider that misreports usage would block its own limits.
const BELIEVED: (f64, f64) = (0.5, 20.0);

/// Weight of the default ratio against the first calls, in tokens.
const ASSUMED_TOKENS: f64 = 50.0;

/// Default output tokens for an unbounded call to a model without history.
const USUAL_OUTPUT: u64 = 1_024;

/// Number of output lengths stored per model.
const REMEMBERED: usize = 100;
/// Minimum number of samples for an estimate from history.
const ENOUGH: usize = 10;

/// Weight of each call in the moving averages of input size.
const SMOOTHING: f64 = 0.1;

/// Maximum number of tracked models.
const MAX_MODELS: usize = 1_000;

/// The estimated token usage of a call.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Estimate {
    /// Estimated input tokens.
    pub input: u64,
    /// Estimated output tokens.
    pub output: u64,
}

impl Estimate {
    /// Returns the sum of input and output tokens.
    pub fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }

    /// Reduces the output estimate to fit a limit of `capacity` units, or returns `None` if that does not help. The
    /// input cannot be reduced because the model always reads all of it.
    #[must_use]
    pub fn within(self, unit: &str, capacity: u64) -> Option<Self> {
        let output = match unit {
            "tokens" => capacity.checked_sub(self.input)?,
            "output_tokens" => capacity,
            _ => return None,
        };
        (1..self.output).contains(&output).then_some(Self { output, ..self })
    }
}

/// Estimates token usage from earlier calls to the same model.
#[derive(Clone, Debug, Default)]
pub struct Estimator {
    models: BTreeMap<String, Learned>,
}

#[derive(Clone, Debug)]
struct Learned {
    /// Moving averages of bytes and tokens per call. Long calls weigh more because per-call overhead distorts them
    /// less.
    text_bytes: f64,
    tokens: f64,
    outputs: VecDeque<u64>,
}

impl Estimator {
    /// Converts a text length to tokens at the default ratio.
    pub(crate) fn tokens_of(text_bytes: usize) -> u64 {
        (text_bytes as f64 / BYTES_PER_TOKEN).ceil() as u64
    }

    /// Estimates the tokens of a call. The output is the model's recent 90th percentile, capped at `max_output`.
    pub fn estimate(&self, model: &str, text_bytes: usize, max_output: Option<u64>) -> Estimate {
        // Reserve at least one token: a unit without a reservation cannot be charged.
        let Some(learned) = self.models.get(model) else {
            let (input, output) = (Self::tokens_of(text_bytes), max_output.unwrap_or(USUAL_OUTPUT));
            return Estimate { input: input.max(1), output: output.max(1) };
        };
        let mut outputs: Vec<u64> = learned.outputs.iter().copied().collect();
        outputs.sort_unstable();
        let usual = (outputs.len() >= ENOUGH).then(|| outputs[outputs.len() * 9 / 10]);
        let bound = max_output.unwrap_or(u64::MAX);
        let output = usual.map_or(max_output.unwrap_or(USUAL_OUTPUT), |usual| usual.min(bound));
        let input = (text_bytes as f64 * learned.tokens / learned.text_bytes).ceil() as u64;
        Estimate { input: input.max(1), output: output.max(1) }
    }

    /// Returns whether the model has enough history to estimate its tokens.
    pub fn knows(&self, model: &str) -> bool {
        self.models.get(model).is_some_and(|learned| learned.outputs.len() >= ENOUGH)
    }

    /// Records the actual usage of a call with `text_bytes` of input.
    pub fn learn(&mut self, model: &str, text_bytes: usize, usage: Usage) {
        if !self.models.contains_key(model) && self.models.len() >= MAX_MODELS {
            return;
        }
        let known = self.models.entry(model.to_owned());
        let (assumed_bytes, outputs) = (ASSUMED_TOKENS * BYTES_PER_TOKEN, VecDeque::new());
        let known = known.or_insert_with(|| Learned { text_bytes: assumed_bytes, tokens: ASSUMED_TOKENS, outputs });

        // Start with a plain mean in which the default ratio counts as one sample.
        let share = SMOOTHING.max(1.0 / (known.outputs.len() + 2) as f64);
        let text_bytes = text_bytes.max(1) as f64;
        let tokens = (usage.input as f64).clamp(text_bytes / BELIEVED.1, text_bytes / BELIEVED.0);
        known.text_bytes += share * (text_bytes - known.text_bytes);
        known.tokens += share * (tokens - known.tokens);
        known.outputs.push_back(usage.output);
        if known.outputs.len() > REMEMBERED {
            known.outputs.pop_front();
        }
        debug_assert!(self.models.len() <= MAX_MODELS, "{} models", self.models.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_follow_what_calls_have_cost() {
        let mut estimator = Estimator::default();
        assert_eq!(estimator.estimate("m", 3_200, None), Estimate { input: 1_000, output: 1_024 });
        assert_eq!(estimator.estimate("m", 3_200, Some(50)), Estimate { input: 1_000, output: 50 });
        assert!(!estimator.knows("m"));
        for call in 0..100 {
            let output = if call % 20 == 0 { 4_000 } else { 200 };
            estimator.learn("m", 4_000, Usage { input: 1_000, output, ..Usage::default() });
        }
        let Estimate { input, output } = estimator.estimate("m", 4_000, Some(8_000));
        assert!((1_000..1_010).contains(&input), "{input}");
        assert!(estimator.knows("m"));
        assert_eq!(output, 200, "nine of ten answers are no longer");
        assert_eq!(estimator.estimate("m", 0, Some(50)).output, 50);
        assert_eq!(estimator.estimate("other", 0, None), Estimate { input: 1, output: 1_024 });
        assert_eq!(estimator.estimate("m", 0, Some(0)), Estimate { input: 1, output: 1 });
    }

    #[test]
    fn short_calls_say_little_of_long_ones() {
        let mut estimator = Estimator::default();
        for call in 0..100 {
            // Eight tokens of each call are no text.
            let text_bytes = if call % 10 == 0 { 4_000 } else { 12 };
            let input = 8 + text_bytes / 4;
            estimator.learn("m", text_bytes as usize, Usage { input, output: 1, ..Usage::default() });
        }
        let input = estimator.estimate("m", 8_000, None).input;
        assert!((2_000..2_400).contains(&input), "{input}");
    }

    #[test]
    fn an_estimate_is_cut_to_what_fits_if_its_input_does() {
        let estimate = Estimate { input: 100, output: 1_024 };
        for (unit, capacity, expected) in [
            ("tokens", 1_000, Some(900)),
            ("tokens", 101, Some(1)),
            ("tokens", 100, None),
            ("tokens", 99, None),
            ("tokens", 2_000, None),
            ("output_tokens", 50, Some(50)),
            ("input_tokens", 50, None),
            ("requests", 50, None),
        ] {
            let cut = estimate.within(unit, capacity).map(|cut| cut.output);
            assert_eq!(cut, expected, "{capacity} {unit}");
        }
    }

    #[test]
    fn a_provider_that_counts_nonsense_spoils_no_estimate() {
        let mut estimator = Estimator::default();
        (0..100).for_each(|_| estimator.learn("m", 10, Usage { input: 90_000_000, output: 0, ..Usage::default() }));
        assert!(estimator.estimate("m", 1_000, None).input <= 2_000);
    }
}
