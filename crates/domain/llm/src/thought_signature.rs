//! Lets Gemini continue a conversation whose tool calls have no thought signature.
//!
//! From version 3 on, Gemini rejects a step whose first tool call lacks its signature. Another model's call has none,
//! and Anthropic's format cannot carry one. See <https://ai.google.dev/gemini-api/docs/thought-signatures>.

use std::borrow::Cow;

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::CallBody;

/// The value that both the Gemini API and Vertex AI document for a call that Gemini did not generate.
const SKIP_VALIDATION: &str = "skip_thought_signature_validator";

impl CallBody {
    /// Adds `SKIP_VALIDATION` to each unsigned step of a chat request. Returns `None` if `model` needs no change.
    pub fn with_thought_signatures(&self, model: &str) -> Option<Self> {
        let version = model.rsplit('/').next()?.strip_prefix("gemini-")?;
        if version.starts_with("1.") || version.starts_with("2.") {
            return None;
        }

        let messages: Vec<&RawValue> = self.field("messages")?;
        let sign = |message| signed(message).map_or(Cow::Borrowed(message), Cow::Owned);
        let messages: Vec<_> = messages.into_iter().map(sign).collect();
        messages.iter().any(|message| matches!(message, Cow::Owned(_))).then(|| {
            let mut body = self.clone();
            body.replace("messages", to_raw_value(&messages).expect("raw JSON serializes"));
            body
        })
    }
}

/// Signs the first tool call of a message. Returns `None` if it has no call, or the call has a signature.
fn signed(message: &RawValue) -> Option<Box<RawValue>> {
    if !message.get().contains("\"tool_calls\"") {
        return None;
    }
    let mut message: Value = serde_json::from_str(message.get()).ok()?;
    let call = message.pointer_mut("/tool_calls/0").filter(|call| call.is_object())?;
    if call["extra_content"]["google"]["thought_signature"].as_str().is_some_and(|own| !own.is_empty()) {
        return None;
    }
    call["extra_content"] = json!({"google": {"thought_signature": SKIP_VALIDATION}});
    to_raw_value(&message).ok()
}
