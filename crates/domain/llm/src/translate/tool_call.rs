//! A tool call in either format.

use serde::de::IgnoredAny;

use super::error::Result;
use super::reader::Object;
use super::writer::{Json, object};

/// The longest tool call ID that OpenAI accepts.
const MAX_ID_BYTES: usize = 40;

/// A call of a tool, or the part of it that has been streamed.
#[derive(Debug)]
pub(super) struct ToolCall {
    pub(super) id: String,
    pub(super) name: String,
    /// JSON text, which may be empty or malformed.
    pub(super) arguments: String,
}

impl ToolCall {
    /// Reads an entry of OpenAI's `tool_calls`. Also returns the unread fields of its `function`.
    pub(super) fn from_chat<'a>(call: &mut Object<'a>) -> Result<(Self, Object<'a>)> {
        let kind = call.string("type")?;
        if !matches!(kind.as_str(), "" | "function") {
            return Err(call.unsupported("type", &kind));
        }
        let mut function = call.object("function")?;
        let arguments = match function.take("arguments") {
            Some(text) if text.is_string() => text.string()?,
            // Some compatible servers send the object itself.
            Some(object) => object.json().to_owned(),
            None => String::new(),
        };
        Ok((Self { id: call.string("id")?, name: function.string("name")?, arguments }, function))
    }

    /// Reads Anthropic's `tool_use` block.
    pub(super) fn from_block(block: &mut Object<'_>) -> Result<Self> {
        let arguments = block.take("input").map_or("{}", |input| input.json()).to_owned();
        Ok(Self { id: block.require("id")?.string()?, name: block.require("name")?.string()?, arguments })
    }

    /// Writes an entry of OpenAI's `tool_calls`. Only streams have an `index`.
    pub(super) fn into_chat(self, index: Option<usize>) -> Json {
        let function = object! {"name": self.name, "arguments": self.arguments};
        object! {"index": index, "id": portable_id(&self.id), "type": "function", "function": function}
    }

    /// Writes Anthropic's `tool_use` block.
    pub(super) fn to_block(&self, input: Json) -> Json {
        object! {"type": "tool_use", "id": portable_id(&self.id), "name": self.name.as_str(), "input": input}
    }

    /// The arguments as an object, or `None` if they are malformed.
    pub(super) fn input(&self) -> Option<Json> {
        match self.arguments.trim_ascii() {
            "" => Some(object! {}),
            json => self.is_complete().then(|| Json::verbatim(json)),
        }
    }

    /// Returns whether the arguments are a whole JSON object.
    pub(super) fn is_complete(&self) -> bool {
        let json = self.arguments.trim_ascii();
        json.ends_with('}') && serde_json::from_str::<IgnoredAny>(json).is_ok()
    }

    /// Derives an ID from the call's place in its response, if the server sent none.
    pub(super) fn ensure_id(&mut self, response_id: &str, position: usize, now_s: i64) {
        if self.id.is_empty() {
            self.id = format!("{response_id} {position} {now_s}");
        }
    }
}

/// Returns `id` if both formats accept it, and otherwise a hash of it, so that a call and its result still match.
pub(super) fn portable_id(id: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    if (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(is_allowed) {
        id.to_owned()
    } else {
        format!("call_{:.32}", blake3::hash(id.as_bytes()).to_hex().as_str())
    }
}
