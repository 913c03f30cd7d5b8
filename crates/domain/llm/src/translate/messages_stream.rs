//! Builds an Anthropic stream from an OpenAI stream.
//!
//! OpenAI may interleave the deltas of parallel tool calls, but Anthropic's content blocks never overlap. One block is
//! streamed as it arrives, and later blocks are buffered until it is complete.

use super::error::{Result, Untranslatable};
use super::messages_response::{Stop, malformed_arguments, only_choice, text, usage};
use super::reader::Object;
use super::tool_call::ToolCall;
use super::writer::{Json, KEEPALIVE, object};
use crate::Usage;

/// Bounds of a response's content, far above any model's output. The stream fails beyond them.
const MAX_BYTES: usize = 8 << 20;
const MAX_BLOCKS: usize = 4_096;

/// Writes an event, whose name is also its `type`.
macro_rules! emit {
    ($out:expr, $kind:literal $(, $name:literal: $value:expr)*) => {{
        let data = object! {"type": $kind $(, $name: $value)*};
        $out.extend_from_slice(format!("event: {}\ndata: {data}\n\n", $kind).as_bytes());
    }};
}

/// The state of a stream of message events.
#[derive(Debug, Default)]
pub(super) struct MessagesStream {
    now_s: i64,
    /// The message ID, once `message_start` is written.
    id: Option<String>,
    blocks: Vec<Block>,
    bytes: usize,
    /// Index of the first block that is not closed.
    current: usize,
    /// Bytes written of the current block, or `None` before its start.
    written: Option<usize>,
    stop: Stop,
    is_stopped: bool,
}

#[derive(Debug)]
enum Block {
    Text(String),
    /// A tool call, with its index in the provider's stream.
    Call(Option<u64>, ToolCall),
}

impl MessagesStream {
    pub(super) fn new(now_s: i64) -> Self {
        Self { now_s, ..Self::default() }
    }

    pub(super) fn chunk(&mut self, mut chunk: Object<'_>, out: &mut Vec<u8>) -> Result<()> {
        // Usage chunks have no choice, nor has Azure's first chunk, whose ID is empty.
        let Some(mut choice) = only_choice(&mut chunk)? else { return Ok(()) };
        let length = out.len();
        self.start(chunk, out)?;

        let mut delta = choice.object("delta")?;
        let (text, is_refusal) = text(&mut delta)?;
        self.stop.is_refusal |= is_refusal;
        self.add_text(text);
        self.check_size()?;
        for entry in delta.list("tool_calls")? {
            self.add_call(entry.object()?)?;
            self.check_size()?;
        }
        self.is_stopped |= self.stop.read(&mut choice)?;
        self.write_blocks(out)?;

        if out.len() == length && !self.is_stopped {
            out.extend_from_slice(KEEPALIVE);
        }
        Ok(())
    }

    /// Closes all blocks.
    pub(super) fn stop(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.start(Object::default(), out)?;
        self.is_stopped = true;
        self.write_blocks(out)
    }

    /// Ends the message. This waits for the end of the stream, because usage follows the finish reason.
    pub(super) fn finish(self, tokens: Option<Usage>, out: &mut Vec<u8>) {
        if self.is_stopped {
            let delta = object! {"stop_reason": self.stop.reason(), "stop_sequence": self.stop.sequence()};
            emit!(out, "message_delta", "delta": delta, "usage": usage(tokens));
            emit!(out, "message_stop");
        }
    }

    fn start(&mut self, mut chunk: Object<'_>, out: &mut Vec<u8>) -> Result<()> {
        if self.id.is_none() {
            let message = object! {
                "id": self.id.insert(chunk.string("id")?).as_str(),
                "type": "message",
                "role": "assistant",
                "model": chunk.string("model")?,
                "content": Json::verbatim("[]"),
                "stop_reason": Json::null(),
                "stop_sequence": Json::null(),
                "usage": usage(None),
            };
            emit!(out, "message_start", "message": message);
        }
        Ok(())
    }

    fn check_size(&self) -> Result<()> {
        if self.bytes > MAX_BYTES || self.blocks.len() > MAX_BLOCKS {
            return Err(Untranslatable::new("choices[0].delta", "makes the response too large"));
        }
        Ok(())
    }

    fn add_text(&mut self, text: String) {
        self.bytes += text.len();
        match self.blocks[self.current..].last_mut() {
            Some(Block::Text(open)) => open.push_str(&text),
            _ if text.is_empty() => {}
            _ => self.blocks.push(Block::Text(text)),
        }
    }

    fn add_call(&mut self, mut entry: Object<'_>) -> Result<()> {
        let index = entry.integer("index")?;
        let (delta, _) = ToolCall::from_chat(&mut entry)?;
        self.bytes += delta.id.len() + delta.name.len() + delta.arguments.len();
        self.stop.has_calls = true;

        let latest = self.blocks.iter_mut().enumerate().rev().find_map(|(position, block)| match block {
            Block::Call(known, call) if *known == index => Some((position, call)),
            Block::Call(..) | Block::Text(_) => None,
        });
        let Some((position, call)) = latest.filter(|(_, call)| !starts_another(call, &delta)) else {
            self.blocks.push(Block::Call(index, delta));
            return Ok(());
        };
        if position < self.current && !delta.arguments.trim_ascii().is_empty() {
            return Err(malformed_arguments());
        }

        // Some servers repeat the name in every delta, and others split it.
        if call.name != delta.name {
            call.name += &delta.name;
        }
        if call.id.is_empty() {
            call.id = delta.id;
        }
        call.arguments += &delta.arguments;
        Ok(())
    }

    /// Writes the new content of the current block, and proceeds to the next while blocks are complete.
    fn write_blocks(&mut self, out: &mut Vec<u8>) -> Result<()> {
        while let Some((block, later)) = self.blocks[self.current..].split_first_mut() {
            if self.written.is_none() {
                let start = match block {
                    Block::Text(_) => object! {"type": "text", "text": ""},
                    // The name is known to be whole once the arguments begin.
                    Block::Call(_, call) if !self.is_stopped && (call.name.is_empty() || call.arguments.is_empty()) => {
                        break;
                    }
                    Block::Call(_, call) => {
                        call.ensure_id(self.id.as_deref().unwrap_or_default(), self.current, self.now_s);
                        call.to_block(object! {})
                    }
                };
                emit!(out, "content_block_start", "index": self.current, "content_block": start);
            }
            if let Some(delta) = block.delta(self.written.get_or_insert(0)) {
                emit!(out, "content_block_delta", "index": self.current, "delta": delta);
            }

            match block {
                Block::Call(_, call) if self.is_stopped => drop(self.stop.input_of(call)?),
                Block::Call(_, call) if !later.is_empty() && call.is_complete() => {}
                Block::Text(_) if self.is_stopped || !later.is_empty() => {}
                Block::Call(..) | Block::Text(_) => break,
            }
            emit!(out, "content_block_stop", "index": self.current);
            (self.current, self.written) = (self.current + 1, None);
        }
        Ok(())
    }
}

impl Block {
    /// Returns the content after `written` bytes, if any, and advances `written`.
    fn delta(&self, written: &mut usize) -> Option<Json> {
        let content = match self {
            Self::Text(text) => text,
            // The SDK fails to parse input that consists of whitespace.
            Self::Call(_, call) => call.arguments.trim_ascii_start(),
        };
        let new = &content[std::mem::replace(written, content.len())..];
        (!new.is_empty()).then(|| match self {
            Self::Text(_) => object! {"type": "text_delta", "text": new},
            Self::Call(..) => object! {"type": "input_json_delta", "partial_json": new},
        })
    }
}

/// Returns whether `delta` is a new call despite having the index of `call`. Some servers give all calls one index.
fn starts_another(call: &ToolCall, delta: &ToolCall) -> bool {
    let has_new_id = !call.id.is_empty() && !delta.id.is_empty() && call.id != delta.id;
    !delta.name.is_empty() && (has_new_id || (delta.arguments.starts_with('{') && call.is_complete()))
}
