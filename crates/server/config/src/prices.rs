//! Validates price overrides, and converts them between dollars and microdollars.

use std::collections::BTreeMap;

use tollgate_api::{FieldError, PriceDocument};
use tollgate_llm::{PriceOverride, Provider, ProviderKind};

use super::checks::in_range;

/// Microdollars per dollar.
const MICROS: f64 = 1_000_000.0;

/// Maximum price in dollars, and maximum token limit. Their product fits in 64 bits as a cost in microdollars.
const MAX_PRICE: f64 = 1_000_000.0;
const MAX_TOKENS: u64 = 1_000_000_000;

pub(super) fn price_from_document(document: &PriceDocument) -> Result<PriceOverride, FieldError> {
    if *document == PriceDocument::default() {
        return Err(FieldError::new("", "must set `like`, a price or a token limit, such as `input` and `output`"));
    }
    let price = |field: &str, dollars: Option<f64>| match micros(field, dollars)? {
        // Rounding must not make a model free.
        Some(0) if dollars != Some(0.0) => Err(FieldError::new(field, "must be 0 or at least 0.000001 dollars")),
        micros => Ok(micros),
    };
    let tokens = |field: &str, tokens: Option<u64>| {
        tokens.map(|tokens| in_range(field, &tokens, &(1..=MAX_TOKENS)).map(|()| tokens)).transpose()
    };
    Ok(PriceOverride {
        input: price("input", document.input)?,
        output: price("output", document.output)?,
        cached_input: price("cache_read", document.cache_read)?,
        cache_write: price("cache_write", document.cache_write)?,
        cache_write_1h: price("cache_write_1h", document.cache_write_1h)?,
        batch_input: price("batch_input", document.batch_input)?,
        batch_output: price("batch_output", document.batch_output)?,
        audio_input: price("audio_input", document.audio_input)?,
        audio_output: price("audio_output", document.audio_output)?,
        image_input: price("image_input", document.image_input)?,
        image_output: price("image_output", document.image_output)?,
        characters: price("characters", document.characters)?,
        per_image: price("per_image", document.per_image)?,
        per_minute: price("per_minute", document.per_minute)?,
        per_request: price("per_request", document.per_request)?,
        per_search: price("per_search", document.per_search)?,
        context_window: tokens("context_window", document.context_window)?,
        max_output: tokens("max_output_tokens", document.max_output_tokens)?,
    })
}

/// Returns the built-in model that each entry names in `like`.
pub(super) fn like_from_documents(
    kind: ProviderKind,
    documents: &BTreeMap<String, PriceDocument>,
) -> Result<BTreeMap<String, String>, FieldError> {
    let named = documents.iter().filter_map(|(model, document)| Some((model.clone(), document.like.clone()?)));
    let like: BTreeMap<_, _> = named.collect();
    match like.iter().find(|(_, like)| !kind.has_built_in(like)) {
        Some((model, _)) => {
            let problem = "must be a model with a built-in price at this provider; see `tollgate prices list`";
            Err(FieldError::new(format!("prices.{model}.like"), problem))
        }
        None => Ok(like),
    }
}

/// Converts a provider's `prices` to their documents.
pub fn documents_from_prices(provider: &Provider) -> BTreeMap<String, PriceDocument> {
    let document = |(model, price): (&String, _)| {
        (model.clone(), PriceDocument { like: provider.like.get(model).cloned(), ..document_from_price(price) })
    };
    provider.prices.iter().map(document).collect()
}

/// Converts a model's prices to their document.
pub fn document_from_price(price: &PriceOverride) -> PriceDocument {
    PriceDocument {
        like: None,
        input: price.input.map(dollars),
        output: price.output.map(dollars),
        cache_read: price.cached_input.map(dollars),
        cache_write: price.cache_write.map(dollars),
        cache_write_1h: price.cache_write_1h.map(dollars),
        batch_input: price.batch_input.map(dollars),
        batch_output: price.batch_output.map(dollars),
        audio_input: price.audio_input.map(dollars),
        audio_output: price.audio_output.map(dollars),
        image_input: price.image_input.map(dollars),
        image_output: price.image_output.map(dollars),
        characters: price.characters.map(dollars),
        per_image: price.per_image.map(dollars),
        per_minute: price.per_minute.map(dollars),
        per_request: price.per_request.map(dollars),
        per_search: price.per_search.map(dollars),
        context_window: price.context_window,
        max_output_tokens: price.max_output,
    }
}

pub(super) fn micros(field: &str, dollars: Option<f64>) -> Result<Option<u64>, FieldError> {
    if dollars.is_some_and(|dollars| !(0.0..=MAX_PRICE).contains(&dollars)) {
        return Err(FieldError::new(field, "must be from 0 to 1000000 dollars"));
    }
    Ok(dollars.map(|dollars| (dollars * MICROS).round() as u64))
}

pub(super) fn dollars(micros: u64) -> f64 {
    micros as f64 / MICROS
}
