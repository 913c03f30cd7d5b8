//! Finds the usage in a provider's response.

mod counts;

use memchr::memmem;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use self::counts::Counts;

/// The billable usage of a call.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Input tokens, including cache reads and writes.
    pub input: u64,
    /// Input tokens read from the provider's cache.
    pub cached_input: u64,
    /// Output tokens, including reasoning.
    pub output: u64,
    /// Input tokens written to the provider's cache.
    pub cache_write: u32,
    /// The part of `cache_write` that is cached for an hour or longer.
    pub long_cache_write: u32,
    /// The part of `input` that is audio.
    pub audio_input: u32,
    /// The part of `output` that is audio.
    pub audio_output: u32,
    /// The part of `input` that is images.
    pub image_input: u32,
    /// The part of `output` that is images.
    pub image_output: u32,
    /// The part of `input` outside the largest iteration, which does not count towards long-context prices.
    pub other_iterations_input: u32,
    /// Seconds of transcribed audio, or 0 if unreported.
    pub audio_seconds: u32,
    /// Web searches, or the search units of a rerank call.
    pub searches: u32,
    /// The part that other models served.
    pub delegated: DelegatedUsage,
    /// The tier that served the call, if reported.
    pub tier: Option<ServiceTier>,
    /// Whether inference was restricted to the US.
    pub is_us_only: bool,
    /// Whether the provider reported only a total, which `input` holds.
    pub is_total_only: bool,
}

impl Usage {
    /// Returns the sum of input and output tokens.
    pub fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }
}

/// The usage of Anthropic's advisor and fallback models within a call.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DelegatedUsage {
    /// Input tokens, without cache reads and writes.
    pub input: u32,
    /// Output tokens.
    pub output: u32,
    /// The cost of these tokens at those models' list prices.
    pub cost_micros: u32,
}

/// A processing tier, from cheap to expensive.
#[derive(Clone, Copy, Debug, Default, serde::Deserialize, Eq, Ord, PartialEq, PartialOrd, serde::Serialize)]
pub enum ServiceTier {
    /// Batch or flex processing.
    Batch,
    /// Standard processing.
    #[default]
    Standard,
    /// Priority processing or fast mode.
    Fast,
    /// OpenAI's ultrafast mode.
    Ultrafast,
}

impl ServiceTier {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            "batch" | "flex" => Some(Self::Batch),
            "default" | "standard" => Some(Self::Standard),
            "fast" | "priority" => Some(Self::Fast),
            "ultrafast" => Some(Self::Ultrafast),
            _ => None,
        }
    }
}

/// The usage reported so far. A stream spreads it over several events.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct PartialUsage(Counts);

impl PartialUsage {
    /// Merges the usage from a later event or a response body, even one that reports an error.
    pub(crate) fn update(&mut self, event: &[u8]) {
        if let Ok(envelope) = serde_json::from_slice(event) {
            self.read(&envelope);
        }
    }

    /// The usage, if it is known.
    pub(crate) fn complete(self) -> Option<Usage> {
        self.0.usage()
    }

    fn read(&mut self, outer: &Envelope<'_>) {
        let nested = [outer.message, outer.response, outer.x_groq].into_iter().flatten();
        for envelope in nested.filter_map(|json| serde_json::from_str::<Envelope<'_>>(json.get()).ok()) {
            self.0.merge(envelope.counts());
        }
        self.0.merge(outer.counts());
    }
}

/// The fields of a response or event that can hold usage.
#[derive(Default, Deserialize)]
#[serde(default, bound(deserialize = "'de: 'a"))]
struct Envelope<'a> {
    usage: Value,
    service_tier: Option<&'a RawValue>,
    /// Anthropic's first event.
    message: Option<&'a RawValue>,
    /// The events of the Responses API.
    response: Option<&'a RawValue>,
    /// Groq's last event.
    x_groq: Option<&'a RawValue>,
    /// Moonshot reports usage inside a choice.
    choices: Option<&'a RawValue>,
    /// The Responses API lists web searches only as output items.
    output: Option<&'a RawValue>,
    /// llama.cpp's counters.
    timings: Option<&'a RawValue>,
    /// Cohere's rerank format.
    meta: Value,
    /// A verbose transcription's seconds.
    duration: Value,
}

impl Envelope<'_> {
    fn counts(&self) -> Counts {
        let mut counts = match &self.usage {
            Value::Object(_) => Counts::read(&self.usage),
            _ => self.substitute().map(|usage| Counts::read(&usage)).unwrap_or_default(),
        };
        let details = &mut counts.details;
        details.tier = details.tier.or_else(|| ServiceTier::parse(self.service_tier?.get().trim_matches('"')));

        // Opening a page and searching within it are free.
        let output = self.output.filter(|_| self.usage.is_object());
        if let Some(Value::Array(items)) = parse_if_it_has(output, "\"web_search_call\"") {
            let is_free = |item: &Value| item["action"]["type"].as_str().is_some_and(|action| action != "search");
            let searches = items.iter().filter(|item| item["type"] == "web_search_call" && !is_free(item));
            details.searches = details.searches.max(searches.count() as u32);
        }
        counts
    }

    /// Builds a `usage` object for a response that has none.
    fn substitute(&self) -> Option<Value> {
        if let Some(timings) = parse_if_it_has(self.timings, "\"prompt_n\"") {
            let [input, cached, output] = ["prompt_n", "cache_n", "predicted_n"].map(|name| &timings[name]);
            return Some(json!({"input_tokens": input, "cache_read_input_tokens": cached, "output_tokens": output}));
        }
        if let Some(choices) = parse_if_it_has(self.choices, "\"usage\"") {
            return choices[0].get("usage").cloned();
        }
        if self.duration.is_number() && self.choices.is_none() {
            return Some(json!({"seconds": self.duration}));
        }
        self.meta.get("billed_units").or(self.meta.get("tokens")).cloned()
    }
}

/// Parses a large field only in the rare case that it matters.
fn parse_if_it_has(json: Option<&RawValue>, marker: &str) -> Option<Value> {
    let json = json?.get();
    memmem::find(json.as_bytes(), marker.as_bytes()).and_then(|_| serde_json::from_str(json).ok())
}

/// The body of a response is not a JSON object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NotJson;

/// Returns the usage in a non-streaming response, or `None` if it is missing or implausible.
///
/// # Errors
/// The body is not a JSON object.
pub fn usage_of_answer(answer: &[u8]) -> Result<Option<Usage>, NotJson> {
    // A response that was cut off inside a character still has valid usage.
    let answer = str::from_utf8(answer).map_or_else(|_| String::from_utf8_lossy(answer), Into::into);

    // Unreadable usage, such as a repeated field, must not discard a response that the provider has billed.
    let without_usage = |IgnoredAny| Envelope::default();
    match serde_json::from_str(&answer).or_else(|_| serde_json::from_str(&answer).map(without_usage)) {
        Ok(envelope) if answer.trim_ascii_start().starts_with('{') => {
            let mut usage = PartialUsage::default();
            usage.read(&envelope);
            Ok(usage.complete())
        }
        Ok(_) | Err(_) => Err(NotJson),
    }
}

#[cfg(test)]
mod tests;
