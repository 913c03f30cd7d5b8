//! Converts LiteLLM's `model_prices_and_context_window.json`, whose prices are in dollars per token.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use tollgate_api::{PriceDocument, ProviderKind};

use super::file::Prices;

/// The field that says whose model an entry is.
pub(super) const PROVIDER_FIELD: &str = "litellm_provider";

const MILLION: f64 = 1_000_000.0;

/// The modes whose models write text, and the other modes that the proxy serves.
const TEXT_MODES: [&str; 3] = ["chat", "responses", "completion"];
const OTHER_MODES: [&str; 5] = ["embedding", "rerank", "image_generation", "audio_speech", "audio_transcription"];

/// One provider's part of the table.
#[derive(Default)]
pub(super) struct Converted {
    pub(super) prices: Prices,
    /// The fields of each model that have a cost but no counterpart.
    pub(super) dropped: BTreeMap<String, BTreeSet<String>>,
    /// The number of entries that have no usable price, or are no model that a client can call.
    pub(super) skipped: usize,
}

pub(super) fn is_table(entries: &Map<String, Value>) -> bool {
    entries.values().any(|entry| entry.get(PROVIDER_FIELD).is_some() || entry.get("input_cost_per_token").is_some())
}

/// LiteLLM's name for a kind of provider, unless the kind stands for many.
pub(super) fn name_of(kind: ProviderKind) -> Option<&'static str> {
    match kind {
        ProviderKind::OpenAi => Some("openai"),
        ProviderKind::AzureOpenAi => Some("azure"),
        ProviderKind::Anthropic => Some("anthropic"),
        ProviderKind::Gemini => Some("gemini"),
        ProviderKind::DeepSeek => Some("deepseek"),
        ProviderKind::OpenAiCompatible => None,
    }
}

/// Converts the entries of LiteLLM's provider `source`. `has_variants` says that a name with a slash is a size or a
/// region, and not a model. Fails with the entry that is invalid.
pub(super) fn convert(entries: &Map<String, Value>, source: &str, has_variants: bool) -> Result<Converted, String> {
    let mut converted = Converted::default();
    for (key, entry) in entries {
        let Some(fields) = entry.as_object() else { return Err(format!("{key}: must be an object")) };
        if fields.get(PROVIDER_FIELD).is_none() && fields.contains_key("input_cost_per_token") {
            return Err(format!("{key}: needs `{PROVIDER_FIELD}`"));
        }
        if entry[PROVIDER_FIELD] != source {
            continue;
        }

        let prefixed = key.strip_prefix(source).and_then(|rest| rest.strip_prefix('/'));
        let (model, mut fields) = (prefixed.unwrap_or(key), fields.clone());
        let document = document(&mut fields).map_err(|field| format!("{key}.{field}: must be a number"))?;
        let Some(document) = document.filter(|_| !(has_variants && model.contains('/'))) else {
            converted.skipped += 1;
            continue;
        };

        // Some models are listed both with and without the provider's name.
        if prefixed.is_some() || !converted.prices.contains_key(model) {
            let is_cost = |name: &str| name.contains("cost") || name == "tiered_pricing";
            let dropped = fields.into_iter().filter(|(name, value)| is_cost(name) && value.as_f64() != Some(0.0));
            converted.dropped.insert(model.to_owned(), dropped.map(|(name, _)| name).collect());
            converted.prices.insert(model.to_owned(), document);
        }
    }
    Ok(converted)
}

/// Moves an entry's prices into a document. Returns `None` if it has none, because LiteLLM also writes 0 for an unknown
/// price. Fails with the name of a field that is not a number.
fn document(fields: &mut Map<String, Value>) -> Result<Option<PriceDocument>, &'static str> {
    let mode = fields.get("mode").and_then(Value::as_str).unwrap_or(TEXT_MODES[0]).to_owned();
    let writes_text = TEXT_MODES.contains(&mode.as_str());
    if !writes_text && !OTHER_MODES.contains(&mode.as_str()) {
        return Ok(None);
    }
    if let Some(Value::Object(sizes)) = fields.get("search_context_cost_per_query") {
        let highest = sizes.values().filter_map(Value::as_f64).fold(0.0, f64::max);
        fields.insert("search_context_cost_per_query".to_owned(), highest.into());
    }

    // A price for each image or minute would replace the token prices, which are more exact.
    let is_by_unit = fields.get("input_cost_per_token").and_then(Value::as_f64).is_none_or(|price| price == 0.0);
    let is_by = |wanted: &str| is_by_unit && mode == wanted;
    let mut take = |name: &'static str, factor: f64, applies: bool| {
        let Some(value) = applies.then(|| fields.remove(name)).flatten().filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        let exact = value.as_f64().ok_or(name)? * factor;
        let rounded = (exact * MILLION).round() / MILLION;
        Ok::<_, &'static str>(Some(if exact > 0.0 { rounded.max(1.0 / MILLION) } else { exact }))
    };
    let tokens = |tokens: Option<f64>| tokens.filter(|tokens| *tokens >= 1.0).map(|tokens| tokens as u64);
    let paid = |price: Option<f64>| price.filter(|price| *price != 0.0);
    let document = PriceDocument {
        like: None,
        input: take("input_cost_per_token", MILLION, true)?,
        output: take("output_cost_per_token", MILLION, true)?,
        cache_read: paid(take("cache_read_input_token_cost", MILLION, true)?),
        cache_write: paid(take("cache_creation_input_token_cost", MILLION, true)?),
        cache_write_1h: paid(take("cache_creation_input_token_cost_above_1hr", MILLION, true)?),
        batch_input: paid(take("input_cost_per_token_batches", MILLION, true)?),
        batch_output: paid(take("output_cost_per_token_batches", MILLION, true)?),
        audio_input: paid(take("input_cost_per_audio_token", MILLION, true)?),
        audio_output: paid(take("output_cost_per_audio_token", MILLION, true)?),
        image_input: paid(take("input_cost_per_image_token", MILLION, true)?),
        image_output: paid(take("output_cost_per_image_token", MILLION, true)?),
        characters: paid(take("input_cost_per_character", MILLION, is_by("audio_speech"))?),
        per_image: paid(take("output_cost_per_image", 1.0, is_by("image_generation"))?),
        per_minute: paid(take("input_cost_per_second", 60.0, is_by("audio_transcription"))?),
        per_request: paid(take("input_cost_per_request", 1.0, true)?),
        per_search: paid(take("search_context_cost_per_query", 1.0, writes_text)?).or(paid(take(
            "input_cost_per_query",
            1.0,
            is_by("rerank"),
        )?)),
        context_window: tokens(take("max_input_tokens", 1.0, true)?),
        max_output_tokens: tokens(take("max_output_tokens", 1.0, writes_text)?),
    };
    let PriceDocument { input, output, characters, per_image, per_minute, per_request, per_search, .. } = document;
    let by_unit = [characters, per_image, per_minute, per_request, per_search.filter(|_| !writes_text)];
    Ok([paid(input), paid(output)].iter().chain(&by_unit).any(Option::is_some).then_some(document))
}
