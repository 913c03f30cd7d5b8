//! Prices and model limits that an operator sets in place of the built-in ones.

use serde::{Deserialize, Serialize};

/// Prices and limits of a model. A field that is `None` keeps its built-in value, and a price of 0 is free.
///
/// Prices are in millionths of a dollar. Token and character prices are per million.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct PriceOverride {
    /// Price of input tokens.
    pub input: Option<u64>,
    /// Price of output tokens, including reasoning.
    pub output: Option<u64>,
    /// Price of input tokens read from the provider's cache.
    pub cached_input: Option<u64>,
    /// Price of input tokens written to the provider's cache for its default lifetime.
    pub cache_write: Option<u64>,
    /// Price of input tokens written to the provider's cache for an hour or longer.
    pub cache_write_1h: Option<u64>,
    /// Price of input tokens in the `batch` and `flex` service tiers.
    pub batch_input: Option<u64>,
    /// Price of output tokens in the `batch` and `flex` service tiers.
    pub batch_output: Option<u64>,
    /// Price of audio input tokens.
    pub audio_input: Option<u64>,
    /// Price of audio output tokens.
    pub audio_output: Option<u64>,
    /// Price of image input tokens.
    pub image_input: Option<u64>,
    /// Price of image output tokens.
    pub image_output: Option<u64>,
    /// Price of the characters that are converted to speech.
    pub characters: Option<u64>,
    /// Price of one generated image.
    pub per_image: Option<u64>,
    /// Price of one minute of transcribed audio, charged by the second.
    pub per_minute: Option<u64>,
    /// Price of one request.
    pub per_request: Option<u64>,
    /// Price of one web search, or of one search unit of a rerank call.
    pub per_search: Option<u64>,
    /// Maximum input plus output tokens per call.
    pub context_window: Option<u64>,
    /// Maximum output tokens per choice.
    pub max_output: Option<u64>,
}
