//! Estimates how much of a request Anthropic reads from its prompt cache, which does not count towards input rates.

use serde_json::value::RawValue;

use crate::CallBody;
use crate::text_length::json_text_bytes;

/// The input tokens of a request that may be cache reads.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CacheReads {
    /// Those that the conversation's previous turn has probably cached.
    pub likely: u64,
    /// All up to the last cache breakpoint.
    pub possible: u64,
}

impl CacheReads {
    /// Divides the `input` tokens of a request by the length of its parts.
    pub fn of(body: &CallBody, input: u64) -> Self {
        let messages: Vec<&RawValue> = body.field("messages").unwrap_or_default();
        let mut parts: Vec<&RawValue> = ["tools", "system"].into_iter().filter_map(|name| body.field(name)).collect();
        let before_messages = parts.len();
        parts.extend(&messages);

        let breakpoint = parts
            .iter()
            .rposition(|part| ["\"cache_control\"", "\"ephemeral\""].iter().all(|word| part.get().contains(word)));
        let cacheable = if body.has_field("cache_control") { parts.len() } else { breakpoint.map_or(0, |at| at + 1) };
        if cacheable == 0 {
            return Self::default();
        }
        let sent_before = messages.iter().rposition(|message| is_reply(message)).map_or(0, |at| before_messages + at);

        let tokens = |count: usize| {
            let bytes: usize = parts[..count].iter().map(|part| json_text_bytes(part.get().as_bytes())).sum();
            (input.saturating_mul(bytes as u64) / body.text_bytes().max(1) as u64).min(input.saturating_sub(1))
        };
        Self { likely: tokens(cacheable.min(sent_before)), possible: tokens(cacheable) }
    }
}

fn is_reply(message: &RawValue) -> bool {
    #[derive(serde::Deserialize)]
    struct Message {
        role: String,
    }
    serde_json::from_str(message.get()).is_ok_and(|message: Message| message.role == "assistant")
}
