//! Splits and meters streaming responses (Server-Sent Events, WHATWG HTML, 9.2).

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use serde::Deserialize;

use crate::usage::PartialUsage;
use crate::{Estimator, Operation, Usage};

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
        let ends = self.buffer[from..].iter().enumerate().filter(|(_, byte)| **byte == b'\n');
        let end = ends.map(|(place, _)| from + place + 1).find(|end| is_blank_line(&self.buffer[..*end]));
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

/// Tracks the token usage and completion of a streaming response.
#[derive(Debug)]
pub struct EventMeter {
    operation: Operation,
    hides_usage: bool,
    /// Number of requested choices. `complete` holds the indexes of the finished ones.
    choices: u64,
    complete: BTreeSet<u64>,
    usage: PartialUsage,
    has_ended: bool,
    has_failed: bool,
    events: usize,
    data_bytes: usize,
    /// Length of the shortest event, used as the per-event overhead.
    shortest: usize,
}

impl EventMeter {
    /// Creates a meter for a stream with `choices` choices. `hides_usage` drops the usage-only event, for clients that
    /// did not request it.
    pub fn new(operation: Operation, choices: u64, hides_usage: bool) -> Self {
        let (usage, shortest, complete) = (PartialUsage::default(), usize::MAX, BTreeSet::new());
        let (has_ended, has_failed, events, data_bytes) = (false, false, 0, 0);
        Self { operation, hides_usage, choices, complete, usage, has_ended, has_failed, events, data_bytes, shortest }
    }

    /// Processes an event. Returns whether to forward it to the client.
    pub fn read(&mut self, event: &[u8]) -> bool {
        let Some(data) = data_of(event) else { return true };
        if data == b"[DONE]" {
            self.has_ended = true;
            return true;
        }

        self.events += 1;
        self.data_bytes += data.len();
        self.shortest = self.shortest.min(data.len());

        // Quotes in model output are escaped, so the output cannot match these markers.
        let text = str::from_utf8(data).unwrap_or_default();
        let (last, errors) = self.marks();
        let has = |marks: &[&str]| marks.iter().any(|mark| text.contains(mark));
        self.has_failed |= has(errors) || text.starts_with("{\"error\"") || text.starts_with("{ \"error\"");
        self.has_ended |= self.has_failed || (has(last) && self.is_last(data));
        if !text.contains("\"usage\":{") && !text.contains("\"usage\": {") {
            return true;
        }
        self.usage.update(data);
        let is_usage_alone = text.contains("\"choices\":[]") || text.contains("\"choices\": []");
        !(self.hides_usage && is_usage_alone)
    }

    /// Given an event with an end marker, returns whether it is valid JSON and all choices have finished.
    fn is_last(&mut self, data: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct Event {
            #[serde(default)]
            choices: Vec<Choice>,
        }
        #[derive(Deserialize)]
        struct Choice {
            #[serde(default)]
            index: u64,
            finish_reason: Option<String>,
        }
        let Ok(event) = serde_json::from_slice::<Event>(data) else { return false };
        if !matches!(self.operation, Operation::ChatCompletions | Operation::Completions) {
            return true;
        }
        let has_reason = |choice: &Choice| choice.finish_reason.as_ref().is_some_and(|reason| !reason.is_empty());
        let complete = event.choices.iter().filter(|choice| has_reason(choice) && choice.index < self.choices);
        self.complete.extend(complete.map(|choice| choice.index));
        self.complete.len() as u64 == self.choices
    }

    /// The markers of a normal end of stream, and those of a failure.
    fn marks(&self) -> (&'static [&'static str], &'static [&'static str]) {
        const ERROR: [&str; 2] = [r#""type":"error""#, r#""type": "error""#];
        const FAILED: [&str; 4] = [ERROR[0], ERROR[1], r#""type":"response.failed""#, r#""type": "response.failed""#];
        match self.operation {
            Operation::Messages | Operation::CountTokens => {
                (&[r#""type":"message_stop""#, r#""type": "message_stop""#], &ERROR)
            }
            Operation::Responses => (
                &[
                    r#""type":"response.completed""#,
                    r#""type": "response.completed""#,
                    r#""type":"response.incomplete""#,
                    r#""type": "response.incomplete""#,
                ],
                &FAILED,
            ),
            // Not every server sends `[DONE]`.
            Operation::ChatCompletions | Operation::Completions | Operation::Embeddings => {
                (&[r#""finish_reason":""#, r#""finish_reason": ""#], &[])
            }
        }
    }

    /// Returns whether the stream contained an error event.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns whether a data event has arrived. Comments do not count.
    pub fn has_begun(&self) -> bool {
        self.events > 0
    }

    /// Returns whether the stream has signalled completion or failure.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The reported usage, if any. Until the stream completes, the output is at least the estimate from received
    /// events.
    pub fn usage(&self) -> Option<Usage> {
        let told = self.usage.complete()?;
        let output = if self.has_ended && !self.has_failed { told.output } else { told.output.max(self.produced()) };
        Some(Usage { output, ..told })
    }

    /// Estimates the output tokens of a stream that was interrupted before its usage event: at least one per event.
    pub fn produced(&self) -> u64 {
        let text_bytes = self.data_bytes.saturating_sub(self.events.saturating_mul(self.shortest));
        Estimator::tokens_of(text_bytes).max(self.events as u64)
    }
}

/// Returns the event's first `data:` line. Providers send only one per event.
fn data_of(event: &[u8]) -> Option<&[u8]> {
    let data = event.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"data:"))?;
    Some(data.trim_ascii())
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
            assert!(meter.has_ended());
            assert_eq!(meter.usage(), Some(Usage { input: 9, cached_input: 0, output }));
        }
    }

    #[test]
    fn a_stream_that_a_client_leaves_has_cost_more_than_its_first_event_tells() {
        let mut meter = EventMeter::new(Operation::Messages, 1, false);
        let events = events(MESSAGES, 100);
        assert!(events[..2].iter().all(|event| meter.read(event)));
        assert!(meter.usage().is_some_and(|usage| usage.output >= 2), "a token an event");
        let error = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\"}}\n\n";
        assert!(meter.read(error.as_bytes()) && meter.has_ended() && meter.has_failed());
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
            ("the end of all", 2, vec!["data: [DONE]\n\n".to_owned()], true),
        ] {
            let mut meter = EventMeter::new(Operation::ChatCompletions, choices, false);
            events.iter().for_each(|event| assert!(meter.read(event.as_bytes())));
            assert_eq!(meter.has_ended(), expected, "{claim}");
        }
    }

    #[test]
    fn an_answer_that_breaks_off_has_cost_what_came_of_it() {
        let mut meter = EventMeter::new(Operation::ChatCompletions, 1, true);
        let long = "word ".repeat(64);
        for text in ["a", "b", long.as_str()] {
            assert!(meter.read(format!("data: {{\"choices\":[{{\"delta\":\"{text}\"}}]}}\n\n").as_bytes()));
        }
        assert!(!meter.has_ended() && meter.usage().is_none());
        assert_eq!(meter.produced(), 100);
    }
}
