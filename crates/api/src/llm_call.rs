//! The provider-independent request format for LLM calls.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{FieldError, integer};

/// Maximum length of a context, tag or key, in bytes.
const MAX_TEXT_BYTES: usize = 256;

/// Maximum number of tags per call.
const MAX_TAGS: usize = 16;

/// The type of an LLM call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LlmCallKind {
    /// A chat completion, which takes `messages`.
    Chat,
    /// A text completion, which takes `prompt`.
    Completion,
    /// A call to OpenAI's Responses API, which takes `input`.
    Response,
    /// An embedding request, which takes `input`.
    Embedding,
}

/// Cache directives for an LLM call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"ttl\": 600}")]
pub struct LlmCacheWishes {
    /// Seconds to cache the response, up to 86,400 (one day). By default, a response is cached for one hour if the
    /// temperature is at most 0.3.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 86_400, format = "uint64"))]
    pub ttl: Option<u64>,
    /// Maximum acceptable age of a cached response, in seconds.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub s_maxage: Option<u64>,
    /// If `true`, the call is not served from the cache.
    pub no_cache: bool,
    /// If `true`, the response is not stored in the cache.
    pub no_store: bool,
    /// Cache namespace, up to 256 bytes. Only calls in the same namespace share responses.
    pub namespace: String,
}

/// The body of `POST /v1/llm/call`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct LlmCallRequest {
    /// A route name, `route/model`, or a model that exactly one route serves.
    pub route: String,
    /// The request to send to the provider, in OpenAI's format. `model` is optional.
    #[cfg_attr(feature = "openapi", schema(value_type = Object, example = json!({"messages": [{"role": "user", "content": "Hello"}]})))]
    pub request: Map<String, Value>,
    /// The type of call. If omitted, it is inferred from the fields of `request`, where `input` implies `embedding`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub kind: Option<LlmCallKind>,
    /// Context of the call, such as the calling function, up to 256 bytes. Each context has its own cache entries.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub context: String,
    /// Up to 16 tags for invalidating the cached response, each up to 256 bytes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub context_tags: Vec<String>,
    /// Priority, 1 (highest) to 5. While providers are failing, low priorities are rejected. Calls without a priority
    /// are exempt.
    #[serde(default, deserialize_with = "crate::integer::priority", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Deadline for the call, including retries and waits, in milliseconds, 1 to 3,600,000 (one hour). Defaults to the
    /// route's deadline.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 3_600_000, format = "uint64"))]
    pub deadline_ms: Option<u64>,
    /// Cache directives for this call.
    #[serde(default)]
    pub cache: LlmCacheWishes,
    /// An idempotency key of up to 256 bytes. For one day, repeating the call with this key returns the first response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_length = 256))]
    pub idempotency_key: Option<String>,
}

impl LlmCallRequest {
    /// Validates sizes and ranges.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        let key = self.idempotency_key.as_deref().unwrap_or_default();
        let texts =
            [("context", self.context.as_str()), ("cache.namespace", &self.cache.namespace), ("idempotency_key", key)];
        let tags = self.context_tags.iter().map(|tag| ("context_tags", tag.as_str()));
        if let Some((field, _)) = texts.into_iter().chain(tags).find(|(_, text)| text.len() > MAX_TEXT_BYTES) {
            return Err(FieldError::new(field, format!("must be at most {MAX_TEXT_BYTES} bytes long")));
        }
        if self.context_tags.len() > MAX_TAGS {
            return Err(FieldError::new("context_tags", format!("must have at most {MAX_TAGS} entries")));
        }
        if self.priority.is_some_and(|priority| !(1..=5).contains(&priority)) {
            return Err(FieldError::new("priority", "must be from 1 (highest) to 5"));
        }
        if self.deadline_ms.is_some_and(|deadline| !(1..=3_600_000).contains(&deadline)) {
            return Err(FieldError::new("deadline_ms", "must be from 1 to 3600000 (an hour)"));
        }
        Ok(())
    }

    /// Returns the explicit `kind`, or infers it from the fields of `request`.
    ///
    /// # Errors
    /// Fails if `kind` is unset and `request` has no `messages`, `prompt` or `input`.
    pub fn kind(&self) -> Result<LlmCallKind, FieldError> {
        let by_field =
            [("messages", LlmCallKind::Chat), ("prompt", LlmCallKind::Completion), ("input", LlmCallKind::Embedding)];
        let found = by_field.into_iter().find(|(field, _)| self.request.contains_key(*field)).map(|(_, kind)| kind);
        let missing = || FieldError::new("request", "must have `messages`, `prompt` or `input`");
        self.kind.or(found).ok_or_else(missing)
    }
}
