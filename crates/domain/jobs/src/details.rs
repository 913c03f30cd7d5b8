//! The fields of batches, messages and calls that follow their base layout: see [`crate::extension`].

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::webhook::DeliveryState;

/// Optional settings of a batch. Lists of batches omit the defaults and columns.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct BatchOptions {
    /// Default model settings as JSON, opaque to this crate. May be empty.
    pub defaults: String,
    /// The column names of the input table, if there was one.
    pub columns: Vec<String>,
    /// The maximum cost at submission, in millionths of the pricing currency.
    pub max_cost_micros: Option<u64>,
    /// Overrides the queue's retention of results, in milliseconds.
    pub keep_results_ms: Option<i64>,
}

/// Why a model stopped generating.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Finish {
    /// The response is complete, or gives no reason.
    #[default]
    Complete,
    /// The response reached a token limit.
    Truncated,
    /// The model or a content filter declined the request.
    Refused,
    /// The model requested tool calls.
    ToolCalls,
}

/// The finish reason and token breakdown of a call.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CallDetails {
    /// Why the model stopped.
    pub finish: Finish,
    /// Input tokens that the provider read from its cache.
    pub cached_input_tokens: u64,
    /// Output tokens spent on reasoning.
    pub reasoning_tokens: u64,
    /// Whether the cost is an estimate, as after a timeout.
    pub is_cost_unknown: bool,
}

/// Further counters and state of a batch.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProgressDetails {
    /// Successful messages that reached a token limit.
    pub truncated: u32,
    /// Successful messages that the model declined.
    pub refused: u32,
    /// Successful messages that ended with tool calls.
    pub tool_calls: u32,
    /// Input tokens that providers read from their caches.
    pub cached_input_tokens: u64,
    /// Output tokens spent on reasoning.
    pub reasoning_tokens: u64,
    /// Why messages are waiting. Empty if they only wait for a worker.
    pub waiting_reason: String,
    /// The current maximum cost, in millionths of the pricing currency.
    pub max_cost_micros: Option<u64>,
    /// The reservation that did not fit, if the maximum cost stopped the batch.
    pub unaffordable_micros: Option<u64>,
    /// When waiting messages expire, in Unix milliseconds.
    pub expires_unix_ms: Option<i64>,
    /// A bit set of the output files that a client has deleted. Cleared when the batch runs again.
    pub deleted_outputs: u8,
    /// The webhook delivery of the latest ending, if there is one. Set by reads.
    pub delivery: Option<DeliveryState>,
}

impl ProgressDetails {
    /// Adds the last call of a message to the counters.
    pub(crate) fn count(&mut self, call: CallDetails, is_success: bool) {
        self.cached_input_tokens = self.cached_input_tokens.saturating_add(call.cached_input_tokens);
        self.reasoning_tokens = self.reasoning_tokens.saturating_add(call.reasoning_tokens);
        let counter = match call.finish {
            Finish::Complete => return,
            Finish::Truncated => &mut self.truncated,
            Finish::Refused => &mut self.refused,
            Finish::ToolCalls => &mut self.tool_calls,
        };
        *counter += u32::from(is_success);
    }
}

/// The state machine's private state for a batch.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "StoredState", into = "StoredState")]
pub struct BatchState {
    /// When the batch expires, on the group's clock. Earlier expiry timers are stale.
    pub(crate) expires_ms: Option<i64>,
    /// The sum of the cost reservations of leased messages.
    pub(crate) reserved_micros: u64,
    /// What counts towards the maximum beyond the batch's usage: the rest of the reservations of calls with an unknown cost.
    pub(crate) unreported_micros: u64,
    /// Set while a provider account rejects the batch's calls.
    pub(crate) trouble: Option<Trouble>,
    /// The part of the batch's cost for which the providers have reported no usage.
    pub(crate) estimated_micros: u64,
}

/// The layout of a [`BatchState`].
#[derive(Deserialize, Serialize)]
struct StoredState(Option<i64>, u64, u64, StoredEnd);

/// The trouble and the estimated cost, after a byte with one bit for each that is present. Without an estimated cost,
/// these are the bytes of an `Option<Trouble>`.
struct StoredEnd(Option<Trouble>, u64);

impl Serialize for StoredEnd {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self(trouble, 0) => trouble.serialize(serializer),
            Self(None, micros) => (0b10_u8, micros).serialize(serializer),
            Self(Some(trouble), micros) => (0b11_u8, trouble, micros).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for StoredEnd {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = StoredEnd;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a batch's trouble and estimated cost")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<StoredEnd, A::Error> {
                let present: u8 = fields.next_element()?.unwrap_or_default();
                let trouble = if present & 0b01 == 0 { None } else { fields.next_element()? };
                let micros = if present & 0b10 == 0 { None } else { fields.next_element()? };
                Ok(StoredEnd(trouble, micros.unwrap_or_default()))
            }
        }
        deserializer.deserialize_tuple(3, Fields)
    }
}

impl From<BatchState> for StoredState {
    fn from(state: BatchState) -> Self {
        let end = StoredEnd(state.trouble, state.estimated_micros);
        Self(state.expires_ms, state.reserved_micros, state.unreported_micros, end)
    }
}

impl From<StoredState> for BatchState {
    fn from(StoredState(expires_ms, reserved_micros, unreported_micros, end): StoredState) -> Self {
        Self { expires_ms, reserved_micros, unreported_micros, trouble: end.0, estimated_micros: end.1 }
    }
}

/// The probing state of a batch whose provider account rejects calls.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Trouble {
    /// The log index of the first report. Later leases are probes.
    pub(crate) since_index: u64,
    pub(crate) probe_interval_ms: i64,
}

/// The state machine's private state for a message.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MessageState {
    /// Why the message was last requeued.
    pub(crate) reason: String,
    /// The cost reserved under the current lease.
    pub(crate) reserved_micros: u64,
    /// Whether the message was cancelled individually, so that resuming its batch does not run it.
    pub(crate) is_withdrawn: bool,
}

/// The context of a message that a query returns.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MessageDetails {
    /// The batch's [`BatchOptions::defaults`]. Empty unless contents were requested.
    pub defaults: String,
    /// Whether a worker must reserve the cost before each call.
    pub has_max_cost: bool,
    /// Whether the payload and response have been deleted.
    pub is_emptied: bool,
    /// Why the message is waiting. Empty if it is not, or only waits for a worker.
    pub waiting_reason: String,
    /// The first part that the payload lacks, if it exceeds one page.
    pub next_payload_part: Option<u32>,
}
