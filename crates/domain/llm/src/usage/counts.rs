//! Reconciles the providers' `usage` objects, which disagree on names and on which counters include which.

use serde_json::Value;

use super::{DelegatedUsage, ServiceTier, Usage};
use crate::ProviderKind;
use crate::model_spec::MILLION;
use crate::price_table::row;

/// Maximum plausible count. Larger reported values are ignored.
const MAX_COUNT: f64 = 100_000_000.0;

/// The counters of a `usage` object as reported. A missing counter is 0.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Counts {
    input: u32,
    output: u32,
    total: u32,
    reasoning: u32,
    cache_read: u32,
    has_input: bool,
    /// Whether `input` includes cache reads and writes, as in OpenAI's format but not in Anthropic's.
    includes_cache: bool,
    has_iterations: bool,
    /// The fields that need no reconciliation.
    pub(super) details: Usage,
}

impl Counts {
    pub(super) fn read(usage: &Value) -> Self {
        let mut counts = Self::read_flat(usage);
        if let Some(iterations) = usage["iterations"].as_array().filter(|iterations| !iterations.is_empty()) {
            counts.add_iterations(iterations);
        }
        counts
    }

    fn read_flat(usage: &Value) -> Self {
        let object = |names: &[&str]| names.iter().map(|name| &usage[name]).find(|value| value.is_object());
        let of_input = object(&["prompt_tokens_details", "input_tokens_details", "input_token_details"]);
        let of_output = object(&["completion_tokens_details", "output_tokens_details"]);
        let (of_input, of_output) = (of_input.unwrap_or(&Value::Null), of_output.unwrap_or(&Value::Null));

        let [prompt, input, misses] =
            ["prompt_tokens", "input_tokens", "prompt_cache_miss_tokens"].map(|name| count(&usage[name]));
        let included_read = most(of_input, &["cached_tokens"])
            .max(most(usage, &["cached_tokens", "num_cached_tokens", "prompt_cache_hit_tokens"]));
        let included_write =
            most(of_input, &["cache_write_tokens", "cache_creation_tokens", "cache_creation_input_tokens"]);
        let input = prompt.max(input).or(misses.map(|misses| misses + included_read));

        let lifetimes = object(&["cache_creation"]).or(of_input.get("cache_write_tokens_details"));
        let lifetimes = lifetimes.unwrap_or(&of_input["cache_creation_token_details"]);
        let long_cache_write = most(lifetimes, &["ephemeral_1h_input_tokens", "ttl_12h_tokens"]);
        let by_lifetime = long_cache_write + most(lifetimes, &["ephemeral_5m_input_tokens", "ttl_30m_tokens"]);

        // Anthropic's `priority` tier is committed capacity without a surcharge. Its surcharge is for `speed`.
        let tier = |name: &str| ServiceTier::parse(usage[name].as_str()?);
        Self {
            input: input.unwrap_or(0),
            output: most(usage, &["completion_tokens", "output_tokens"]),
            total: most(usage, &["total_tokens"]),
            reasoning: most(of_output, &["reasoning_tokens"]).max(most(usage, &["reasoning_tokens"])),
            cache_read: included_read.max(most(usage, &["cache_read_input_tokens"])),
            has_input: input.is_some(),
            includes_cache: prompt > Some(0) || included_read + included_write > 0,
            has_iterations: false,
            details: Usage {
                cache_write: most(usage, &["cache_creation_input_tokens"]).max(included_write).max(by_lifetime),
                long_cache_write,
                audio_input: most(of_input, &["audio_tokens"]),
                audio_output: most(of_output, &["audio_tokens"]),
                image_input: most(of_input, &["image_tokens"]),
                image_output: most(of_output, &["image_tokens"]),
                audio_seconds: most(usage, &["seconds", "prompt_audio_seconds"]),
                searches: most(&usage["server_tool_use"], &["web_search_requests"]).max(most(usage, &["search_units"])),
                tier: tier("service_tier").filter(|tier| *tier == ServiceTier::Batch).or(tier("speed")),
                is_us_only: usage["inference_geo"] == "us",
                ..Usage::default()
            },
        }
    }

    /// Adds the iterations that Anthropic leaves out of the top-level counters, such as compaction.
    fn add_iterations(&mut self, iterations: &[Value]) {
        let (mut sum, mut largest) = (Self::default(), 0);
        for iteration in iterations {
            let counts = Self::read_flat(iteration);
            largest = largest.max(counts.input_with_cache());
            sum.combine(counts, u32::saturating_add);

            let kind = iteration["type"].as_str();
            if matches!(kind, Some("compaction" | "advisor_message")) {
                self.combine(counts, u32::saturating_add);
            }
            if matches!(kind, Some("advisor_message" | "fallback_message")) {
                let before = self.details.delegated;
                self.details.delegated = counts.delegate(&iteration["model"], before).unwrap_or(before);
            }
        }
        self.combine(sum, u32::max);
        self.has_iterations = largest > 0;
        self.has_input |= self.has_iterations;
        self.details.other_iterations_input = sum.input_with_cache() - largest;
    }

    /// Adds these tokens to `before` at a model's list prices, if it has any.
    fn delegate(&self, model: &Value, before: DelegatedUsage) -> Option<DelegatedUsage> {
        let prices = &row(ProviderKind::Anthropic, model.as_str()?)?.1.prices;
        let cost = (u64::from(self.input) * prices.input? + u64::from(self.output) * prices.output?).div_ceil(MILLION);
        Some(DelegatedUsage {
            input: before.input.checked_add(self.input)?,
            output: before.output.checked_add(self.output)?,
            cost_micros: before.cost_micros.checked_add(cost.try_into().ok()?)?,
        })
    }

    /// Merges a later event. Counters are cumulative, and servers send 0 or null for those that they do not repeat.
    pub(super) fn merge(&mut self, later: Self) {
        let tier = later.details.tier.or(self.details.tier);
        let is_us_only = later.details.is_us_only || self.details.is_us_only;
        if later.has_iterations {
            *self = later;
        } else if self.has_iterations {
            self.combine(later, u32::max);
        } else {
            // An event that accounts for the entire input may have moved tokens from `input` to the cache.
            if later.input > 0 || later.has_input && later.input_with_cache() >= self.input_with_cache() {
                (self.input, self.includes_cache, self.has_input) = (later.input, later.includes_cache, true);
            }
            self.combine(later, |earlier, later| if later > 0 { later } else { earlier });
        }
        (self.details.tier, self.details.is_us_only) = (tier, is_us_only);
    }

    /// Returns the usage, unless the input is unknown. Servers that do not count report all zeros.
    pub(super) fn usage(self) -> Option<Usage> {
        let [reported, output, total, reasoning, read, written] =
            [self.input, self.output, self.total, self.reasoning, self.cache_read, self.details.cache_write]
                .map(u64::from);

        // Some gateways use OpenAI's names with Anthropic's meaning, which shows in the sums.
        let excludes = |tokens: u64| total == reported + output + tokens;
        let input = if reported == 0 && total > output {
            (total - output).max(read + written)
        } else if reported < read || excludes(read + written) || !self.includes_cache {
            reported + read + written
        } else if reported < read + written || excludes(written) {
            reported + written
        } else {
            reported
        };

        // Gemini's thinking and xAI's reasoning are missing from the output counter.
        let with_reasoning = if total == 0 && reasoning > output { output + reasoning } else { output };
        let output = with_reasoning.max(total.saturating_sub(input));

        let has_tokens = (self.has_input || total > output) && input + output > 0;
        let has_units = output == 0 && self.details.audio_seconds.max(self.details.searches) > 0;
        let is_total_only = total > 0 && reported == 0 && output == 0;
        (has_tokens || has_units).then_some(Usage { input, cached_input: read, output, is_total_only, ..self.details })
    }

    fn input_with_cache(&self) -> u32 {
        self.input.saturating_add(self.cache_read).saturating_add(self.details.cache_write)
    }

    fn combine(&mut self, mut other: Self, rule: impl Fn(u32, u32) -> u32) {
        for (own, other) in self.counters().into_iter().zip(other.counters()) {
            *own = rule(*own, *other);
        }
    }

    fn counters(&mut self) -> [&mut u32; 13] {
        [
            &mut self.input,
            &mut self.output,
            &mut self.total,
            &mut self.reasoning,
            &mut self.cache_read,
            &mut self.details.cache_write,
            &mut self.details.long_cache_write,
            &mut self.details.audio_input,
            &mut self.details.audio_output,
            &mut self.details.image_input,
            &mut self.details.image_output,
            &mut self.details.audio_seconds,
            &mut self.details.searches,
        ]
    }
}

fn count(value: &Value) -> Option<u32> {
    value.as_f64().filter(|count| (0.0..=MAX_COUNT).contains(count)).map(|count| count.ceil() as u32)
}

/// Returns the largest of a counter's synonyms, or 0.
fn most(object: &Value, names: &[&str]) -> u32 {
    names.iter().filter_map(|name| count(&object[name])).max().unwrap_or(0)
}
