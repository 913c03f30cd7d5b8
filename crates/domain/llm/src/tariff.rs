//! The prices that apply to one call: its cost, and the most that it can cost.

use std::borrow::Cow;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::audio::audio_seconds;
use crate::model_spec::{Factors, MILLION, scale};
use crate::searches::{USUAL_SEARCHES, bounds};
use crate::{CallBody, ModelSpec, Operation, PriceOverride, ServiceTier, Usage};

/// A rerank search unit covers this many documents.
const DOCUMENTS_PER_UNIT: u64 = 100;
/// A longer document counts as several.
const TOKENS_PER_DOCUMENT: u64 = 500;

/// The prices of one call, in millionths of a dollar. Provider batches store it in the positional encoding.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Tariff {
    input: Rates,
    output: Rates,
    cache_read: u64,
    cache_write: u64,
    long_cache_write: u64,
    factors: Factors,
    /// The requested tier, which applies unless the response reports another.
    tier: ServiceTier,
    is_us_only: bool,
    has_list_prices: bool,
    max_output: Option<u64>,
    /// Charges that the request alone determines.
    fixed: u64,
    metered: Metered,
}

/// The prices of a million input or output tokens.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct Rates {
    text: u64,
    audio: u64,
    image: u64,
    /// The price of text in the batch tier. The other prices change in proportion.
    batch: u64,
    /// The highest price that a token of this request can have, before factors.
    highest: u64,
}

/// A charge for something other than tokens, whose amount the response reports.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
enum Metered {
    #[default]
    Nothing,
    Audio {
        per_minute: u64,
        seconds: u64,
    },
    Rerank {
        per_unit: u64,
        documents: u64,
    },
    Searches {
        each: u64,
        at_most: u64,
    },
}

impl ModelSpec {
    /// Returns the prices of a call, or `None` if a price that it needs is unknown.
    pub fn tariff(&self, operation: Operation, body: &CallBody) -> Option<Tariff> {
        if operation.is_free() {
            return Some(Tariff::default());
        }
        let PriceOverride { input, output, per_request, .. } = self.prices;
        let is_flat = per_request.is_some() && input.or(output).is_none();
        let tariff = self.by_unit(operation, body).or_else(|| self.by_token(operation, body));
        let tariff = tariff.or_else(|| is_flat.then(Tariff::default))?;
        Some(Tariff { fixed: tariff.fixed.saturating_add(per_request.unwrap_or(0)), ..tariff })
    }

    /// Prices a call by images, characters, minutes or search units, which replace token prices.
    fn by_unit(&self, operation: Operation, body: &CallBody) -> Option<Tariff> {
        let mut tariff = Tariff::default();
        match operation {
            Operation::ImageGenerations | Operation::ImageEdits | Operation::ImageVariations => {
                tariff.fixed = self.image_pricing.price(self.prices.per_image?, body).saturating_mul(body.samples());
            }
            Operation::Speech => {
                let characters = body.field::<String>("input").map_or(body.text_bytes(), |text| text.chars().count());
                tariff.fixed = self.prices.characters?.saturating_mul(characters as u64).div_ceil(MILLION);
            }
            Operation::Transcriptions | Operation::Translations => {
                let per_minute = self.prices.per_minute?;
                tariff.metered = Metered::Audio { per_minute, seconds: body.files().map(audio_seconds).sum() };
            }
            Operation::Rerank => {
                tariff.metered = Metered::Rerank { per_unit: self.prices.per_search?, documents: documents(body) };
            }
            _ => return None,
        }
        Some(tariff)
    }

    fn by_token(&self, operation: Operation, body: &CallBody) -> Option<Tariff> {
        let prices = &self.prices;
        let (input, output) = match operation {
            Operation::Embeddings | Operation::Rerank => (prices.input, prices.input),
            Operation::ImageGenerations | Operation::ImageEdits | Operation::ImageVariations => {
                (prices.input, prices.image_output.or(prices.output))
            }
            Operation::Speech => (prices.input, prices.audio_output.or(prices.output)),
            Operation::Transcriptions | Operation::Translations => (prices.input.or(prices.audio_input), prices.output),
            _ => (prices.input, prices.output),
        };
        let rates = |text, [audio, image, batch]: [Option<u64>; 3]| {
            let [audio, image, batch] = [audio, image, batch].map(|price| price.unwrap_or(text));
            Rates { text, audio, image, batch, highest: image.max(text) }
        };
        let mut input = rates(input?, [prices.audio_input, prices.image_input, prices.batch_input]);
        let mut output = rates(output?, [prices.audio_output, prices.image_output, prices.batch_output]);
        let cache_read = prices.cached_input.unwrap_or(input.text);
        let cache_write = prices.cache_write.unwrap_or(scale(input.text, 5, 4));
        let long_cache_write = prices.cache_write_1h.unwrap_or(scale(input.text, 2, 1).max(cache_write));

        let content = ["cache_control", "input", "messages", "prompt_cache_options", "system", "tools"];
        let content = content.map(|name| searchable(body, name));
        let mentions = |word: &str| content.iter().any(|json| json.contains(word));
        let always_writes = prices.cache_write.is_some() && !self.caches_on_request;
        let writes = always_writes || body.has_field("cache_control") || mentions("\"cache_control\"");
        let is_audio_dearer = input.audio > input.text;
        let possible = [
            (cache_read, true),
            (cache_write, writes),
            (long_cache_write, writes && (mentions("\"1h\"") || mentions("\"12h\""))),
            (
                input.audio,
                is_audio_dearer && (operation.takes_files() || ["audio", "video", "\"file"].into_iter().any(mentions)),
            ),
        ];
        input.highest =
            possible.into_iter().filter_map(|(price, can)| can.then_some(price)).fold(input.highest, u64::max);
        if body.has_field("audio") || body.has_field("modalities") {
            output.highest = output.highest.max(output.audio);
        }

        // A request for a discount is only a request, so the discount applies once the response confirms it.
        let tier = |name| ServiceTier::parse(&body.field::<String>(name)?);
        Some(Tariff {
            input,
            output,
            cache_read,
            cache_write,
            long_cache_write,
            factors: self.factors,
            tier: ["speed", "service_tier"].into_iter().filter_map(tier).fold(ServiceTier::Standard, Ord::max),
            is_us_only: body.field::<String>("inference_geo").as_deref() == Some("us"),
            has_list_prices: self.has_list_prices,
            max_output: body
                .max_output(operation)
                .filter(|_| !(self.may_ignore_zero_cap && body.only_scores(operation))),
            fixed: 0,
            metered: prices
                .per_search
                .map_or(Metered::Nothing, |each| Metered::Searches { each, at_most: searches(body) }),
        })
    }
}

impl Tariff {
    /// Returns the prices of the same call in a provider's batch API.
    #[must_use]
    pub fn in_batch(self) -> Self {
        Self { tier: ServiceTier::Batch, ..self }
    }

    /// Returns the fee of a web search and the most searches, if the request allows any.
    pub fn searches(&self) -> Option<(u64, u64)> {
        if let Metered::Searches { each, at_most: at_most @ 1.. } = self.metered { Some((each, at_most)) } else { None }
    }

    /// Counts the web searches again, after their bound has changed.
    pub fn recount_searches(&mut self, body: &CallBody) {
        if let Metered::Searches { at_most, .. } = &mut self.metered {
            *at_most = searches(body);
        }
    }

    /// Returns the cost of a served call, rounded up to a millionth of a dollar.
    pub fn cost(&self, mut usage: Usage) -> u64 {
        if usage.is_total_only && self.output.text > self.input.text {
            usage.output = usage.input.min(self.max_output.unwrap_or(u64::MAX));
            usage.input -= usage.output;
        }
        let delegated = if self.has_list_prices { usage.delegated } else { Default::default() };
        let tier = usage.tier.unwrap_or(self.tier);

        // This price is right once the tier's factor for all input has been applied to it.
        let own_factor = self.factors.batch_cached.filter(|_| tier == ServiceTier::Batch && self.input.batch > 0);
        let cache_read = own_factor.map_or(self.cache_read, |factor| {
            scale(scale(self.cache_read, factor, MILLION), self.input.text, self.input.batch)
        });
        let input = [
            (u32::try_from(usage.cached_input).unwrap_or(u32::MAX), cache_read),
            (usage.long_cache_write, self.long_cache_write),
            (usage.cache_write.saturating_sub(usage.long_cache_write), self.cache_write),
            (usage.audio_input, self.input.audio),
            (usage.image_input, self.input.image),
            (delegated.input, 0),
        ];
        let output =
            [(usage.audio_output, self.output.audio), (usage.image_output, self.output.image), (delegated.output, 0)];
        let amounts = [amount(usage.input, &input, self.input.text), amount(usage.output, &output, self.output.text)];

        let served = Self { is_us_only: self.is_us_only || usage.is_us_only, ..*self };
        let context = usage.input.saturating_sub(usage.other_iterations_input.into());
        let tokens = served.with_factors(amounts, tier, context);

        let reported_or = |reported: u32, known: u64| if reported > 0 { reported.into() } else { known };
        let units = match self.metered {
            Metered::Audio { seconds, .. } => reported_or(usage.audio_seconds, seconds),
            Metered::Rerank { documents, .. } => reported_or(usage.searches, documents.div_ceil(DOCUMENTS_PER_UNIT)),
            Metered::Searches { .. } | Metered::Nothing => usage.searches.into(),
        };
        tokens.saturating_add(self.other_charges(units)).saturating_add(delegated.cost_micros.into())
    }

    /// Returns the highest cost of this request with at most these tokens. It never decreases as they grow.
    pub fn worst_cost(&self, input: u64, output: u64) -> u64 {
        let amounts = [amount(input, &[], self.input.highest), amount(output, &[], self.output.highest)];
        let in_tier = |tier| self.with_factors(amounts, tier, input);
        let units = match self.metered {
            Metered::Nothing => 0,
            Metered::Audio { seconds, .. } => seconds,
            Metered::Rerank { documents, .. } => (documents + input / TOKENS_PER_DOCUMENT).div_ceil(DOCUMENTS_PER_UNIT),
            Metered::Searches { at_most, .. } => at_most,
        };
        in_tier(self.tier).max(in_tier(ServiceTier::Batch)).saturating_add(self.other_charges(units))
    }

    /// Returns whether the call costs nothing, whatever its usage.
    pub fn is_free(&self) -> bool {
        let units = u64::from(!matches!(self.metered, Metered::Searches { at_most: 0, .. }));
        self.input.highest == 0 && self.output.highest == 0 && self.other_charges(units) == 0
    }

    /// Applies all factors to the input and output [`amount`], and converts their sum to millionths of a dollar.
    fn with_factors(&self, [input, output]: [u128; 2], tier: ServiceTier, context: u64) -> u64 {
        let Factors { fast, ultrafast, us_only, long_above, long_input, long_output, .. } = self.factors;
        let side = |amount: u128, rates: &Rates, long: u64| {
            let of_tier = match tier {
                ServiceTier::Batch => (rates.text > 0).then_some((rates.batch, rates.text)),
                ServiceTier::Standard => None,
                ServiceTier::Fast => Some((fast, MILLION)),
                ServiceTier::Ultrafast => Some((ultrafast.max(fast), MILLION)),
            };
            let ratios = [
                of_tier,
                (context > long_above).then_some((long, MILLION)),
                self.is_us_only.then_some((us_only, MILLION)),
            ];
            ratios
                .into_iter()
                .flatten()
                .fold(amount, |amount, (times, per)| amount.saturating_mul(times.into()) / u128::from(per))
        };
        let sum = side(input, &self.input, long_input).saturating_add(side(output, &self.output, long_output));
        u64::try_from(sum.div_ceil(MILLION.into())).unwrap_or(u64::MAX)
    }

    fn other_charges(&self, units: u64) -> u64 {
        self.fixed.saturating_add(match self.metered {
            Metered::Nothing => 0,
            Metered::Audio { per_minute, .. } => per_minute.saturating_mul(units).div_ceil(60),
            Metered::Rerank { per_unit: each, .. } | Metered::Searches { each, .. } => each.saturating_mul(units),
        })
    }
}

/// Multiplies tokens by prices. Each of `parts` takes its tokens from the total, so no token is charged twice.
fn amount(mut tokens: u64, parts: &[(u32, u64)], price_of_rest: u64) -> u128 {
    let mut sum = 0;
    for (part, price) in parts {
        let part = tokens.min((*part).into());
        tokens -= part;
        sum += u128::from(part) * u128::from(*price);
    }
    sum + u128::from(tokens) * u128::from(price_of_rest)
}

/// Returns a field's JSON without escaped ASCII letters or digits, so that a substring search finds its keys.
fn searchable<'a>(body: &'a CallBody, name: &str) -> Cow<'a, str> {
    let json = body.field::<&RawValue>(name).map_or("", RawValue::get);
    let has_escapes = json.contains("\\u00") && json.split("\\u00").skip(1).any(|code| ("30".."7b").contains(&code));
    let parsed = if has_escapes { body.field::<Value>(name) } else { None };
    parsed.map_or(Cow::Borrowed(json), |value| Cow::Owned(value.to_string()))
}

/// Number of documents in a rerank request.
pub(crate) fn documents(body: &CallBody) -> u64 {
    let lists = ["documents", "texts"].into_iter().filter_map(|name| body.field::<Vec<IgnoredAny>>(name));
    lists.map(|list| list.len() as u64).fold(1, u64::max)
}

/// Maximum number of web searches that a request allows.
fn searches(body: &CallBody) -> u64 {
    if !searchable(body, "tools").contains("\"web_search") {
        return 0;
    }
    bounds(body).into_iter().map(|bound| bound.unwrap_or(USUAL_SEARCHES)).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests;
