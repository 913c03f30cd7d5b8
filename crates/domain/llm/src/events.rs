//! Splits and meters streaming responses (Server-Sent Events, WHATWG HTML, 9.2).

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::failed_response::{Choice, error_of_choices, no_choices};
use crate::text_length::strings;
use crate::usage::PartialUsage;
use crate::{Estimator, Operation, ProviderError, Usage};

/// Maximum size of a buffered event. Longer events are forwarded in parts.
const MAX_EVENT_BYTES: usize = 8 << 20;

/// Splits a byte stream into events, each including its terminating blank line.
#[derive(Debug, Default)]
pub struct EventSplitter {
    buffer: BytesMut,
    /// Number of buffered bytes already searched for an event terminator.
    searched: usize,
}

impl EventSplitter {
    /// Appends the next chunk of the stream.
    pub fn push(&mut self, part: &[u8]) {
        self.buffer.extend_from_slice(part);
    }

    /// Returns the next complete event, if there is one.
    pub fn next_event(&mut self) -> Option<Bytes> {
        let from = self.searched.saturating_sub(3);
        let ends = memchr::memchr_iter(b'\n', &self.buffer[from..]);
        let end = ends.map(|place| from + place + 1).find(|end| is_blank_line(&self.buffer[..*end]));
        match end {
            Some(end) => {
                self.searched = 0;
                Some(self.buffer.split_to(end).freeze())
            }
            None if self.buffer.len() > MAX_EVENT_BYTES => Some(self.rest()),
            None => {
                self.searched = self.buffer.len();
                None
            }
        }
    }

    /// Drains the bytes buffered after the last returned event.
    pub fn rest(&mut self) -> Bytes {
        self.searched = 0;
        self.buffer.split().freeze()
    }
}

/// Returns whether `text` ends with a blank line, which terminates an event.
fn is_blank_line(text: &[u8]) -> bool {
    text.ends_with(b"\n\n") || text.ends_with(b"\n\r\n")
}

/// The fields of events that hold generated text.
const OUTPUT_FIELDS: [&[u8]; 10] = [
    b"arguments",
    b"content",
    b"delta",
    b"name",
    b"partial_json",
    b"reasoning",
    b"reasoning_content",
    b"refusal",
    b"text",
    b"thinking",
];

/// Tracks the token usage and completion of a streaming response.
#[derive(Debug)]
pub struct EventMeter {
    operation: Operation,
    hides_usage: bool,
    /// Number of requested choices. `complete` holds the indexes of the finished ones.
    choices: u64,
    complete: BTreeSet<u64>,
    usage: PartialUsage,
    /// Whether the usage arrived after the last generated text.
    is_usage_current: bool,
    phase: StreamPhase,
    error: Option<ProviderError>,
    /// Whether an event has reported an error in a way that makes the SDKs raise it.
    has_error_event: bool,
    /// Number of events with generated text, and the length of that text.
    text_events: u64,
    text_bytes: usize,
    /// Whether an output item has begun. Its text can be hidden.
    has_item: bool,
}

/// The progress of a stream.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum StreamPhase {
    /// No data event has arrived. Comments do not count.
    Waiting,
    /// The provider has acknowledged the call, but may still reject it.
    Acknowledged,
    /// Output is arriving.
    Generating,
    /// The output is complete. Its usage may follow.
    Finished,
    /// The final event or an error has arrived.
    Closed,
}

/// The fields of an event that the meter needs.
#[derive(Deserialize)]
struct Event<'a> {
    #[serde(borrow)]
    r#type: Option<Cow<'a, str>>,
    #[serde(borrow)]
    object: Option<Cow<'a, str>>,
    error: Option<IgnoredAny>,
    usage: Option<IgnoredAny>,
    choices: Option<Vec<Choice>>,
}

impl EventMeter {
    /// Creates a meter for a stream with `choices` choices. `hides_usage` drops the usage-only event, for clients that
    /// did not request it.
    pub fn new(operation: Operation, choices: u64, hides_usage: bool) -> Self {
        Self {
            operation,
            hides_usage,
            choices,
            complete: BTreeSet::new(),
            usage: PartialUsage::default(),
            is_usage_current: false,
            phase: StreamPhase::Waiting,
            error: None,
            has_error_event: false,
            text_events: 0,
            text_bytes: 0,
            has_item: false,
        }
    }

    /// Processes an event. Returns whether to forward it to the client.
    pub fn read(&mut self, raw: &[u8]) -> bool {
        // llama.cpp can send an error in a field of its own.
        if let Some(error) = raw.strip_prefix(b"error:") {
            self.read_error(error.trim_ascii());
        }
        let Some(data) = event_data(raw) else { return true };
        if *data == *b"[DONE]" {
            let is_empty = self.operation.has_choices() && self.phase < StreamPhase::Generating;
            if is_empty {
                self.error = Some(no_choices());
            }
            self.phase = StreamPhase::Closed;

            // An SDK would not read the error event that follows.
            return !is_empty;
        }
        let Ok(event) = serde_json::from_slice::<Event<'_>>(&data) else {
            self.count_text(&data);
            self.phase = self.phase.max(StreamPhase::Generating);
            return true;
        };

        let kind = event.r#type.as_deref().or(event.object.as_deref()).unwrap_or_default();
        if event.error.is_some() || matches!(kind, "error" | "response.failed") || raw.starts_with(b"event: error") {
            self.read_error(&data);
        } else if let Some(error) = event.choices.as_deref().and_then(error_of_choices) {
            self.fail(error);
        } else if self.operation != Operation::Responses || kind.ends_with(".delta") {
            // The other events of the Responses API repeat the text.
            self.count_text(&data);
        }
        self.has_item |=
            matches!(kind, "response.output_item.added" | "response.output_item.done" | "content_block_start");
        let phase = match self.phase_of(kind, event.choices.as_deref()) {
            // A chat stream starts with a chunk that has only the role.
            StreamPhase::Generating if self.phase < StreamPhase::Generating && is_role_alone(&data) => {
                StreamPhase::Acknowledged
            }
            phase => phase,
        };
        self.phase = self.phase.max(phase);

        // The first and last events can nest their usage in a field of the provider's choice.
        if event.usage.is_some() || phase != StreamPhase::Generating || self.error.is_some() {
            let before = self.usage.complete();
            self.usage.update(&data);
            self.is_usage_current |= event.usage.is_some() || self.usage.complete() != before;
        }
        let is_usage_alone = event.usage.is_some() && event.choices.is_some_and(|choices| choices.is_empty());
        !(self.hides_usage && is_usage_alone && self.error.is_none())
    }

    fn read_error(&mut self, data: &[u8]) {
        self.has_error_event = true;
        self.fail(ProviderError::of_event(data));
    }

    fn fail(&mut self, error: ProviderError) {
        self.is_usage_current &= self.phase >= StreamPhase::Finished;

        // Of several error events, keep the first that has a message.
        if self.error.as_ref().is_none_or(|error| error.message.is_empty()) {
            self.error = Some(error);
        }
        self.phase = StreamPhase::Closed;
    }

    fn count_text(&mut self, data: &[u8]) {
        let bytes = output_bytes(data);
        self.text_bytes += bytes;
        self.text_events += u64::from(bytes > 0);
        self.is_usage_current &= bytes == 0;
    }

    /// Returns the phase that an event indicates.
    fn phase_of(&mut self, kind: &str, choices: Option<&[Choice]>) -> StreamPhase {
        let has_reason = |choice: &&Choice| choice.finish_reason.as_ref().is_some_and(|reason| !reason.is_empty());
        let finished = choices.unwrap_or_default().iter().filter(has_reason).map(|choice| choice.index.unwrap_or(0));
        self.complete.extend(finished.filter(|index| *index < self.choices));
        let is_media_end = !self.operation.produces_text() && (kind.ends_with(".completed") || kind.ends_with(".done"));
        match kind {
            "message_stop" | "response.completed" | "response.incomplete" | "response.cancelled" => StreamPhase::Closed,
            "message_start"
            | "ping"
            | "keepalive"
            | "response.created"
            | "response.queued"
            | "response.in_progress" => StreamPhase::Acknowledged,
            // Not every server sends `[DONE]`.
            _ if is_media_end || self.complete.len() as u64 == self.choices => StreamPhase::Finished,
            _ if choices.is_some_and(<[Choice]>::is_empty) => StreamPhase::Acknowledged,
            _ => StreamPhase::Generating,
        }
    }

    /// The progress of the stream.
    pub fn phase(&self) -> StreamPhase {
        self.phase
    }

    /// Returns whether the model has produced anything, including hidden reasoning.
    pub fn has_output(&self) -> bool {
        self.has_item || self.text_bytes > 0
    }

    /// The error that the stream reported, if any.
    pub fn error(&self) -> Option<&ProviderError> {
        self.error.as_ref()
    }

    /// Returns whether the provider sent its error as an error event. An SDK takes a failed choice for a success.
    pub fn has_error_event(&self) -> bool {
        self.has_error_event
    }

    /// The usage that the provider has reported so far, if any.
    pub fn usage(&self) -> Option<Usage> {
        self.usage.complete()
    }

    /// The reported usage, if it covers the entire response.
    pub fn final_usage(&self) -> Option<Usage> {
        self.usage().filter(|_| self.phase >= StreamPhase::Finished && self.is_usage_current)
    }

    /// Estimates the output tokens so far: at least one per event with text.
    pub fn produced(&self) -> u64 {
        Estimator::tokens_of(self.text_bytes).max(self.text_events)
    }

    /// An upper bound of the visible output tokens so far: one per byte.
    pub fn produced_at_most(&self) -> u64 {
        self.text_bytes as u64
    }
}

/// Returns the usage in a body that also reports an error.
pub fn usage_of_failure(body: &[u8]) -> Option<Usage> {
    let mut usage = PartialUsage::default();
    usage.update(body);
    usage.complete()
}

/// Returns whether a chat chunk announces the role, and has no other content.
fn is_role_alone(data: &[u8]) -> bool {
    let is_blank = |value: &Value| value.is_null() || value == "";
    let chunk: Value = serde_json::from_slice(data).unwrap_or_default();
    let delta = chunk["choices"][0]["delta"].as_object();
    delta.is_some_and(|delta| delta.iter().all(|(name, value)| name == "role" || is_blank(value)))
}

/// Sums the lengths of the strings in [`OUTPUT_FIELDS`], at any depth.
pub(crate) fn output_bytes(json: &[u8]) -> usize {
    let (mut previous, mut previous_end, mut bytes) = (&json[..0], 0, 0);
    for string in strings(json) {
        if json[previous_end..string.start - 1].trim_ascii() == b":" && OUTPUT_FIELDS.contains(&previous) {
            bytes += string.len();
        }
        (previous_end, previous) = (string.end + 1, &json[string]);
    }
    bytes
}

/// Returns an event's `data` lines, joined.
pub fn event_data(event: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (mut start, ends) = (0, memchr::memchr_iter(b'\n', event).chain([event.len()]));
    let mut lines = ends.filter_map(|end| event[std::mem::replace(&mut start, end + 1)..end].strip_prefix(b"data:"));
    let mut data = Cow::Borrowed(lines.next()?.trim_ascii());
    for line in lines {
        data.to_mut().push(b'\n');
        data.to_mut().extend_from_slice(line.trim_ascii());
    }
    Some(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAT: &str = concat!(
        "data: {\"choices\":[{\"delta\":{\"content\":\"Hel\"}}]}\n\n",
        ": comment\r\n\r\n",
        "data: {\"choices\":[{\"delta\":{\"content\":\"lo\"}}]}\n\n",
        "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":9,\"completion_tokens\":2}}\n\n",
        "data: [DONE]\n\n",
    );

    const MESSAGES: &str = concat!(
        "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"usage\":{\"input_tokens\":9,\"output_tokens\":1}}}\n\n",
        "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"delta\":{\"text\":\"Hello\"}}\n\n",
        "event: message_delta\ndata: {\"type\":\"message_delta\",\"usage\":{\"output_tokens\":12}}\n\n",
        "event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
    );

    fn events(stream: &str, part: usize) -> Vec<Bytes> {
        let mut splitter = EventSplitter::default();
        let mut events = Vec::new();
        for part in stream.as_bytes().chunks(part) {
            splitter.push(part);
            events.extend(std::iter::from_fn(|| splitter.next_event()));
        }
        assert!(splitter.rest().is_empty());
        events
    }

    #[test]
    fn events_are_the_same_wherever_a_stream_is_cut() {
        for stream in [CHAT, MESSAGES] {
            let whole = events(stream, usize::MAX);
            assert_eq!(whole.concat(), stream.as_bytes());
            for part in 1..stream.len() {
                assert_eq!(events(stream, part), whole, "parts of {part} bytes");
            }
        }
        assert_eq!(events(CHAT, 7).len(), 5);
    }

    #[test]
    fn the_usage_is_known_at_the_end_and_hidden_from_clients_that_did_not_ask() {
        for (stream, operation, hides_usage, shown, output) in [
            (CHAT, Operation::ChatCompletions, false, 5, 2),
            (CHAT, Operation::ChatCompletions, true, 4, 2),
            (MESSAGES, Operation::Messages, false, 4, 12),
        ] {
            let mut meter = EventMeter::new(operation, 1, hides_usage);
            let events = events(stream, 100);
            let shown_events = events.iter().filter(|event| meter.read(event)).count();
            assert_eq!(shown_events, shown, "{operation:?}");
            assert_eq!(meter.final_usage().map(|usage| (usage.input, usage.output)), Some((9, output)));
        }
    }

    #[test]
    fn a_stream_that_a_client_leaves_has_cost_more_than_its_first_event_tells() {
        let mut meter = EventMeter::new(Operation::Messages, 1, false);
        let events = events(MESSAGES, 100);
        assert!(events[..2].iter().all(|event| meter.read(event)));
        assert_eq!((meter.produced(), meter.produced_at_most()), (2, 5));
        let error = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\"}}\n\n";
        assert!(meter.read(error.as_bytes()) && meter.error().is_some());
        assert_eq!((meter.phase(), meter.final_usage()), (StreamPhase::Closed, None));
    }

    #[test]
    fn an_answer_has_ended_when_each_of_its_choices_has_a_reason() {
        let chunk = |index: u64, reason: &str| {
            format!("data: {{\"choices\":[{{\"index\":{index},\"finish_reason\":{reason}}}]}}\n\n")
        };
        for (claim, choices, events, expected) in [
            ("one", 1, vec![chunk(0, "null"), chunk(0, "\"stop\"")], true),
            ("an empty reason", 1, vec![chunk(0, "\"\"")], false),
            ("one of two", 2, vec![chunk(0, "\"stop\""), chunk(0, "\"stop\"")], false),
            ("two of two", 2, vec![chunk(1, "\"stop\""), chunk(0, "\"length\"")], true),
            (
                "half of an event",
                1,
                vec!["data: {\"choices\":[{\"index\":0,\"finish_reason\":\"stop\"".to_owned()],
                false,
            ),
            ("the end of all", 2, vec![chunk(0, "null"), "data: [DONE]\n\n".to_owned()], true),
        ] {
            let mut meter = EventMeter::new(Operation::ChatCompletions, choices, false);
            events.iter().for_each(|event| assert!(meter.read(event.as_bytes())));
            assert_eq!(meter.phase() >= StreamPhase::Finished, expected, "{claim}");
        }
    }

    #[test]
    fn an_answer_that_breaks_off_has_cost_what_came_of_it() {
        let mut meter = EventMeter::new(Operation::ChatCompletions, 1, true);
        let long = "word ".repeat(64);
        for text in ["a", "b", long.as_str()] {
            assert!(meter.read(format!("data: {{\"choices\":[{{\"delta\":\"{text}\"}}]}}\n\n").as_bytes()));
        }
        assert!(meter.phase() == StreamPhase::Generating && meter.usage().is_none());
        assert_eq!(meter.produced(), 101);
    }

    #[test]
    fn only_the_fields_of_the_event_itself_report_an_error() {
        for (event, expected) in [
            (r#"data: {"id":"1","choices":[],"error":{"code":429,"message":"busy"}}"#, true),
            ("data: {\ndata: \"type\" : \"error\"}", true),
            (r#"error: {"code":400,"message":"full"}"#, true),
            (r#"data: {"error":null,"choices":[{"delta":{}}]}"#, false),
            (r#"data: {"type":"response.created","response":{"metadata":{"type":"error"}}}"#, false),
        ] {
            let mut meter = EventMeter::new(Operation::Responses, 1, true);
            assert!(meter.read(event.as_bytes()));
            assert_eq!(meter.error().is_some(), expected, "{event}");
        }
    }
}
