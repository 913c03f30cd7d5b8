//! Wire types for the prices of LLM models.

use serde::{Deserialize, Serialize};

use crate::{ProviderKind, integer};

/// The prices and token limits of a model. Each price is from 0 to 1,000,000. In an override, an omitted field keeps
/// its built-in value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "prices, such as {\"input\": 2.5, \"output\": 10}")]
pub struct PriceDocument {
    /// A built-in model, such as `gpt-5.5`, whose prices, surcharges, token limits and tokenizer apply. The other fields
    /// override its values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub like: Option<String>,
    /// Dollars per million input tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub input: Option<f64>,
    /// Dollars per million output tokens, including reasoning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub output: Option<f64>,
    /// Dollars per million input tokens read from the provider's cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub cache_read: Option<f64>,
    /// Dollars per million input tokens written to the provider's cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub cache_write: Option<f64>,
    /// Dollars per million input tokens written to the provider's cache for an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub cache_write_1h: Option<f64>,
    /// Dollars per million input tokens in the batch and flex service tiers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub batch_input: Option<f64>,
    /// Dollars per million output tokens in the batch and flex service tiers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub batch_output: Option<f64>,
    /// Dollars per million audio input tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub audio_input: Option<f64>,
    /// Dollars per million audio output tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub audio_output: Option<f64>,
    /// Dollars per million image input tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub image_input: Option<f64>,
    /// Dollars per million image output tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub image_output: Option<f64>,
    /// Dollars per million characters converted to speech.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub characters: Option<f64>,
    /// Dollars per generated image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub per_image: Option<f64>,
    /// Dollars per minute of transcribed audio.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub per_minute: Option<f64>,
    /// Dollars per request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub per_request: Option<f64>,
    /// Dollars per web search or rerank search unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 0))]
    pub per_search: Option<f64>,
    /// Maximum input plus output tokens per call, 1 to 1,000,000,000.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub context_window: Option<u64>,
    /// Maximum output tokens per choice, 1 to 1,000,000,000.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, format = "uint64"))]
    pub max_output_tokens: Option<u64>,
}

/// An entry of the built-in price table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BuiltInPrice {
    /// The type of provider that charges these prices.
    pub kind: ProviderKind,
    /// The provider's name for the model.
    pub model: String,
    /// The list prices.
    pub prices: PriceDocument,
}

/// Prices that are set on a provider.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProviderPrice {
    /// ID of the provider.
    pub provider: String,
    /// A model name, or a pattern with `*`.
    pub model: String,
    /// The provider field that holds the entry: `prices` or `models`.
    pub source: String,
    /// The values that replace the built-in ones.
    pub prices: PriceDocument,
}

/// The response to `GET /v1/prices`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PriceList {
    /// The date of the built-in prices, as `YYYY-MM-DD`.
    pub date: String,
    /// The built-in prices of the responding node.
    pub built_in: Vec<BuiltInPrice>,
    /// The overrides, ordered by provider ID.
    pub overrides: Vec<ProviderPrice>,
}
