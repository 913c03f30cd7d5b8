//! A model's effective prices and limits: the operator's overrides on top of the built-in table.

use serde::{Deserialize, Serialize};
use tollgate_limiter::Pattern;

use crate::images::ImagePricing;
use crate::price_table::{base_name, bedrock_row, family, row};
use crate::{Model, PriceOverride, Prices, Provider};

/// The number of tokens that a price covers, and a factor of 1.
pub(crate) const MILLION: u64 = 1_000_000;

/// The effective prices and limits of a model.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ModelSpec {
    /// Maximum input plus output tokens per call, if known.
    pub context_window: Option<u64>,
    /// Maximum output tokens per choice, if known.
    pub max_output: Option<u64>,
    /// The known prices.
    pub prices: PriceOverride,
    /// The built-in model that this one is, or is like.
    pub built_in_name: Option<&'static str>,
    pub(crate) factors: Factors,
    pub(crate) overhead: Overhead,
    pub(crate) image_pricing: ImagePricing,
    /// Whether the provider writes to its cache only if the request has `cache_control`.
    pub(crate) caches_on_request: bool,
    /// Whether the input and output prices are those of the built-in table.
    pub(crate) has_list_prices: bool,
    /// Whether the server may read `max_tokens: 0` as unlimited.
    pub(crate) may_ignore_zero_cap: bool,
}

/// Surcharges on token prices, as factors in millionths.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Factors {
    /// The factor for cache reads in the batch tier, if it is not that of other input.
    pub(crate) batch_cached: Option<u64>,
    pub(crate) fast: u64,
    pub(crate) ultrafast: u64,
    pub(crate) us_only: u64,
    /// The number of input tokens above which `long_input` and `long_output` apply to the entire call.
    pub(crate) long_above: u64,
    pub(crate) long_input: u64,
    pub(crate) long_output: u64,
}

impl Default for Factors {
    fn default() -> Self {
        let one = MILLION;
        Self {
            batch_cached: None,
            fast: one,
            ultrafast: one,
            us_only: one,
            long_above: u64::MAX,
            long_input: one,
            long_output: one,
        }
    }
}

/// Maximum input tokens that a provider bills besides the request's text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Overhead {
    /// The chat template, including a default system prompt.
    pub(crate) framing: u64,
    /// The system prompt that introduces tools or a response schema.
    pub(crate) tools: u64,
    pub(crate) image: u64,
    pub(crate) low_detail_image: Option<u64>,
}

impl Default for Overhead {
    /// The assumptions for an unknown model, sized for the templates and vision encoders of common open models.
    fn default() -> Self {
        Self { framing: 64, tools: 850, image: 16_384, low_detail_image: None }
    }
}

impl Provider {
    /// Resolves a model's prices and limits. The model's own take precedence over `prices`, and those over the table.
    /// A model that the table lacks gets the rules of its family.
    pub fn spec(&self, model: &Model) -> ModelSpec {
        let name = model.name.as_str();
        let own_row = row(self.kind, name);
        let base = own_row.map_or_else(|| base_name(name), |(base, _)| base);
        let specificity = |key: &str| match key {
            _ if key == name => Some((3, 0)),
            _ if self.models.get(key).is_some_and(|listed| listed.name == name) => Some((2, 0)),
            _ if key == base => Some((1, 0)),
            _ => (key.contains('*') && Pattern::new(key).matches(name)).then_some((0, key.len())),
        };

        let like = self.like.iter().filter_map(|(key, like)| Some((specificity(key)?, like.as_str()))).max();
        let like = like.map(|(_, like)| like);
        let built_in = like.map_or(own_row, |like| row(self.kind, like));
        let rules = if built_in.is_none() { family(self.kind, name) } else { None };
        let mut spec = built_in.map_or_else(|| rules.map(ModelSpec::of_family).unwrap_or_default(), |(_, spec)| *spec);
        if bedrock_row(like.unwrap_or(name)).is_some_and(|(_, is_regional)| is_regional) {
            let [input, output] = [spec.prices.input, spec.prices.output].map(|price| Some(scale(price?, 11, 10)));
            spec.apply(&PriceOverride { input, output, ..PriceOverride::default() });
        }

        let mut matching: Vec<_> = self.prices.iter().filter_map(|(key, set)| Some((specificity(key)?, set))).collect();
        matching.sort_by_key(|(specificity, _)| *specificity);
        matching.into_iter().for_each(|(_, set)| spec.apply(set));

        if let Some(set) = model.prices.map(Prices::to_override) {
            spec.apply(&PriceOverride { cached_input: set.cached_input.or(set.input), ..set });
        }
        rules.into_iter().for_each(|rules| spec.derive_prices(&rules.prices));
        spec.may_ignore_zero_cap = !self.kind.is_openai();
        spec.prices.context_window = model.context_window.or(spec.prices.context_window);
        ModelSpec { context_window: spec.prices.context_window, max_output: spec.prices.max_output, ..spec }
    }
}

impl ModelSpec {
    /// Orders models from cheap to expensive by input plus output price. Models without token prices come last.
    pub fn price_rank(&self) -> u64 {
        let output = self.prices.output.or(self.prices.image_output).unwrap_or(0);
        self.prices.input.map_or(u64::MAX, |input| input.saturating_add(output))
    }

    /// A model without a row. Nothing is known of its template, so it also gets the default's overhead.
    fn of_family(rules: &Self) -> Self {
        let (own, default) = (rules.overhead, Overhead::default());
        let overhead =
            Overhead { framing: own.framing.max(default.framing), image: own.image.max(default.image), ..default };
        Self { factors: rules.factors, overhead, caches_on_request: rules.caches_on_request, ..Self::default() }
    }

    /// Fills in the prices that the operator has omitted, from a family's multiples of the input and output price.
    fn derive_prices(&mut self, rules: &PriceOverride) {
        let set = self.prices;
        let times = |price: Option<u64>, factor: Option<u64>| Some(scale(price?, factor?, MILLION));
        self.prices = PriceOverride {
            cached_input: set.cached_input.or(times(set.input, rules.cached_input)),
            cache_write: set.cache_write.or(times(set.input, rules.cache_write)),
            cache_write_1h: set.cache_write_1h.or(times(set.input, rules.cache_write_1h)),
            batch_input: set.batch_input.or(times(set.input, rules.batch_input)),
            batch_output: set.batch_output.or(times(set.output, rules.batch_output)),
            // Only a model that is paid for its output can search the web.
            per_search: set.per_search.or(rules.per_search.filter(|_| set.output > Some(0))),
            ..set
        };
    }

    fn apply(&mut self, set: &PriceOverride) {
        let old = self.prices;

        // Cache and batch prices keep their ratio to the price that they derive from.
        let scaled = |price: Option<u64>, from: Option<u64>, to: Option<u64>| match (from, to) {
            (_, Some(0)) | (Some(0), Some(_)) => None,
            (Some(from), Some(to)) => price.map(|price| scale(price, to, from)),
            (None, _) | (_, None) => price,
        };
        let with_input = |price| scaled(price, old.input, set.input);

        // Other prices remain, unless the override makes the model free.
        let is_free = set.input == Some(0) && set.output.or(old.output).or(old.image_output).unwrap_or(0) == 0;
        let kept = |price: Option<u64>| price.map(|price| if is_free { 0 } else { price });
        let outputs_only_images = self.has_list_prices && old.output.is_none();
        self.prices = PriceOverride {
            input: set.input.or(old.input),
            output: set.output.or(old.output),
            cached_input: set.cached_input.or(with_input(old.cached_input)),
            cache_write: set.cache_write.or(with_input(old.cache_write)),
            cache_write_1h: set.cache_write_1h.or(with_input(old.cache_write_1h)),
            batch_input: set.batch_input.or(with_input(old.batch_input)),
            batch_output: set.batch_output.or(scaled(old.batch_output, old.output, set.output)),
            audio_input: set.audio_input.or(kept(old.audio_input)),
            audio_output: set.audio_output.or(kept(old.audio_output)),
            image_input: set.image_input.or(kept(old.image_input)),
            image_output: set.image_output.or(set.output.filter(|_| outputs_only_images)).or(kept(old.image_output)),
            characters: set.characters.or(kept(old.characters)),
            per_image: set.per_image.or(kept(old.per_image)),
            per_minute: set.per_minute.or(kept(old.per_minute)),
            per_request: set.per_request.or(kept(old.per_request)),
            per_search: set.per_search.or(kept(old.per_search)),
            context_window: set.context_window.or(old.context_window),
            max_output: set.max_output.or(old.max_output),
        };
        self.has_list_prices &= set.input.or(set.output).is_none();
        if set.per_image.is_some() {
            self.image_pricing = ImagePricing::Flat;
        }
    }
}

/// Returns `value * numerator / denominator`, rounded down and saturating.
pub(crate) fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator)).unwrap_or(u64::MAX)
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::provider::tests::provider;

    pub(crate) fn spec(model: &str, prices: Value) -> ModelSpec {
        let provider = Provider { prices: serde_json::from_value(prices).expect("valid prices"), ..provider(&[]) };
        provider.spec(&Model { name: model.to_owned(), ..Model::default() })
    }

    #[test]
    fn the_most_specific_override_wins_field_by_field() {
        for (overrides, expected) in [
            (json!({"other": {"input": 1}}), [2_500_000, 1_250_000, 10_000_000]),
            (json!({"gpt-4o": {"input": 8}}), [8, 4, 10_000_000]),
            (json!({"*": {"input": 2, "output": 3}, "gpt-*": {"input": 6}}), [6, 3, 3]),
            (json!({"gpt-4o-20*": {"output": 3}, "gpt-4o": {"output": 4, "cached_input": 0}}), [2_500_000, 0, 4]),
        ] {
            let PriceOverride { input, cached_input, output, .. } = spec("gpt-4o-2024-08-06", overrides).prices;
            assert_eq!([input, cached_input, output], expected.map(Some));
        }
    }

    #[test]
    fn a_new_model_has_the_rules_of_its_family_or_its_provider() {
        use crate::ProviderKind::{Anthropic, AzureOpenAi, Gemini, OpenAi, OpenAiCompatible};
        const NEVER: u64 = u64::MAX;
        for (kind, name, expected) in [
            (OpenAi, "gpt-9-sol", (Some(10), Some(50), Some(10_000), 2_000_000, 272_000)),
            (AzureOpenAi, "production", (None, Some(50), Some(14_000), 2_000_000, 272_000)),
            (AzureOpenAi, "my-gpt-4o", (None, Some(50), Some(14_000), 2_000_000, NEVER)),
            (Anthropic, "claude-opus-9", (Some(10), Some(50), Some(10_000), 2_000_000, NEVER)),
            (Gemini, "gemini-9-pro-preview", (Some(10), Some(50), None, 1_800_000, 200_000)),
            (OpenAiCompatible, "openai/gpt-9", (Some(10), Some(50), Some(10_000), 2_000_000, 272_000)),
            (OpenAiCompatible, "grok-9", (Some(25), None, None, MILLION, 200_000)),
            (OpenAiCompatible, "openai/gpt-oss-900b", (None, None, None, MILLION, NEVER)),
            (OpenAiCompatible, "llama", (None, None, None, MILLION, NEVER)),
        ] {
            let set = PriceOverride { input: Some(100), output: Some(200), ..Default::default() };
            let provider = Provider { kind, prices: [(name.to_owned(), set)].into(), ..provider(&[]) };
            let ModelSpec { prices, factors, .. } = provider.spec(&Model { name: name.to_owned(), ..Model::default() });
            let rules = (prices.cached_input, prices.batch_input, prices.per_search, factors.fast, factors.long_above);
            assert_eq!(rules, expected, "{name}");
        }
        assert_eq!(spec("gpt-9", json!({})).prices, PriceOverride::default());
    }

    #[test]
    fn bedrock_adds_a_tenth_in_a_region() {
        for (model, input, cached) in [
            ("global.anthropic.claude-sonnet-4-6", 3_000_000, 300_000),
            ("eu.anthropic.claude-sonnet-4-6", 3_300_000, 330_000),
            ("us.anthropic.claude-sonnet-4-20250514-v1:0", 3_000_000, 300_000),
        ] {
            let prices = spec(model, json!({})).prices;
            assert_eq!((prices.input, prices.cached_input), (Some(input), Some(cached)), "{model}");
        }
    }

    #[test]
    fn gemini_2_5_does_not_discount_cache_reads_in_the_flex_tier() {
        let body = crate::CallBody::parse(b"{}").expect("valid");
        for (model, cost) in [("gemini-2.5-pro", 12_500), ("gemini-3.8-flash", 7_500)] {
            let tariff = spec(model, json!({})).tariff(crate::Operation::ChatCompletions, &body).expect("priced");
            let tier = Some(crate::ServiceTier::Batch);
            assert_eq!(
                tariff.cost(crate::Usage { input: 100_000, cached_input: 100_000, tier, ..Default::default() }),
                cost
            );
        }
    }

    #[test]
    fn a_listed_model_takes_precedence() {
        let set = PriceOverride { input: Some(1), context_window: Some(5), ..Default::default() };
        let provider = Provider { prices: [("gpt-4o".to_owned(), set)].into(), ..provider(&[]) };
        let prices = Some(Prices { input: 7, cached_input: None, output: 9 });
        let spec = provider.spec(&Model { name: "gpt-4o".to_owned(), context_window: Some(99), prices });
        assert_eq!((spec.price_rank(), spec.prices.cached_input), (16, Some(7)));
        assert_eq!((spec.context_window, spec.max_output), (Some(99), Some(16_384)));
    }
}
