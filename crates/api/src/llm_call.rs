//! Calls to AI providers in a form of no provider's own.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{FieldError, integer};

/// The longest context, tag or key, in bytes.
const MAX_TEXT_BYTES: usize = 256;

/// The most tags of a call.
const MAX_TAGS: usize = 16;

/// Kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LlmCallKind {
    /// A conversation: `messages`.
    Chat,
    /// A text that is to go on: `prompt`.
    Completion,
    /// OpenAI's newer form of a conversation: `input`.
    Response,
    /// Vectors for texts: `input`.
    Embedding,
}

/// Wishes for answers that are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"ttl\": 600}")]
pub struct LlmCacheWishes {
    /// Seconds for which the answer is kept. Default: an hour, if the temperature is 0.3 at most.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 86_400, format = "uint64"))]
    pub ttl: Option<u64>,
    /// Greatest age of an answer that is taken, in seconds.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub s_maxage: Option<u64>,
    /// No answer of before is taken.
    pub no_cache: bool,
    /// The answer is not kept.
    pub no_store: bool,
    /// Answers of another namespace are not taken.
    pub namespace: String,
}

/// The body of `POST /v1/llm/call`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct LlmCallRequest {
    /// A route, `route/model`, or a model that one route alone serves.
    pub route: String,
    /// The request to the provider, in OpenAI's form; `model` may be left out.
    #[cfg_attr(feature = "openapi", schema(value_type = Object, example = json!({"messages": [{"role": "user", "content": "Hello"}]})))]
    pub request: Map<String, Value>,
    /// Kind of the call. Default: by the fields of `request`, `input` being for vectors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub kind: Option<LlmCallKind>,
    /// Context of the call, such as the function that makes it. Answers are kept apart for each.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub context: String,
    /// Tags by which its answers can be invalidated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub context_tags: Vec<String>,
    /// 1, the highest, to 5. While providers fail, the lowest are refused. Default: never refused for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Longest time for the call with all its attempts and waits, in milliseconds. Default: that of its route.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 3_600_000, format = "uint64"))]
    pub deadline_ms: Option<u64>,
    /// Wishes for answers that are kept.
    #[serde(default)]
    pub cache: LlmCacheWishes,
    /// A call with a key is made once a day: asked again with the same key, it has the same answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_length = 256))]
    pub idempotency_key: Option<String>,
}

impl LlmCallRequest {
    /// Checks sizes and ranges.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        let key = self.idempotency_key.as_deref().unwrap_or_default();
        let texts =
            [("context", self.context.as_str()), ("cache.namespace", &self.cache.namespace), ("idempotency_key", key)];
        let tags = self.context_tags.iter().map(|tag| ("context_tags", tag.as_str()));
        if let Some((field, _)) = texts.into_iter().chain(tags).find(|(_, text)| text.len() > MAX_TEXT_BYTES) {
            return Err(FieldError::new(field, format!("must be at most {MAX_TEXT_BYTES} bytes long")));
        }
        if self.context_tags.len() > MAX_TAGS {
            return Err(FieldError::new("context_tags", format!("must be at most {MAX_TAGS}")));
        }
        if self.priority.is_some_and(|priority| !(1..=5).contains(&priority)) {
            return Err(FieldError::new("priority", "must be from 1, the highest, to 5"));
        }
        if self.deadline_ms.is_some_and(|deadline| !(1..=3_600_000).contains(&deadline)) {
            return Err(FieldError::new("deadline_ms", "must be from 1 to 3600000 (an hour)"));
        }
        Ok(())
    }

    /// Kind of the call, as it is told or as its fields show.
    ///
    /// # Errors
    /// A request without any of the fields that a kind has.
    pub fn kind(&self) -> Result<LlmCallKind, FieldError> {
        let by_field =
            [("messages", LlmCallKind::Chat), ("prompt", LlmCallKind::Completion), ("input", LlmCallKind::Embedding)];
        let found = by_field.into_iter().find(|(field, _)| self.request.contains_key(*field)).map(|(_, kind)| kind);
        let missing = || FieldError::new("request", "must have `messages`, `prompt` or `input`");
        self.kind.or(found).ok_or_else(missing)
    }
}
