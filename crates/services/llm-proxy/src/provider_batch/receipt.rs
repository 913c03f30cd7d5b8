//! What is stored about a call while its provider batch runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_llm::{Operation, SpendLabels, Tariff};
use tollgate_node::{RecordedUnits, Reservation, decode, decode_next, encode};

use crate::call_error::CallError;

/// What all calls of a provider batch share. It is stored as JSON.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Destination {
    pub(super) provider: String,
    /// The provider's name for the model.
    pub(super) provider_model: String,
    /// The [endpoint](Operation::endpoint) of the provider's operation.
    pub(super) endpoint: String,
    /// That of the caller's operation. It differs if the calls are translated.
    pub(super) requested_endpoint: String,
    /// Whether the calls are translated from OpenAI's JSON mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_json_mode: bool,
    pub(super) route: String,
    /// The caller's name for the model.
    pub(super) model: String,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) tenant: String,
    pub(super) context: String,
    pub(super) response_owner: String,
}

/// The terms of one call. It is stored in the positional encoding.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Receipt {
    /// The hash of the request that was priced. The request is not stored, but built again for the submission.
    pub(super) digest: u128,
    /// The `max_tokens` that Tollgate added.
    pub(super) cap: Option<u64>,
    /// `None` if the call has no known price.
    pub(super) tariff: Option<Tariff>,
    /// The most input and output tokens.
    pub(super) max_tokens: (u64, u64),
    /// The time of the reservation, which selects the budget's window and the report's day.
    pub(super) at_ms: i64,
    pub(super) labels: SpendLabels,
    /// `None` if no budget applies.
    pub(super) reservation: Option<Reservation>,
    /// The ID of the cluster that made the reservation.
    pub(super) cluster: u128,
    /// It follows the other fields, unless it is empty.
    #[serde(skip)]
    pub(super) recorded: RecordedUnits,
}

impl Destination {
    pub(super) fn parse(text: &str) -> Result<(Self, Operation, Operation), CallError> {
        let destination: Self = serde_json::from_str(text).map_err(|_| unreadable())?;
        let find = |endpoint: &str| Operation::ALL.into_iter().find(|operation| operation.endpoint() == endpoint);
        let operations = find(&destination.endpoint).zip(find(&destination.requested_endpoint));
        operations.map(|(operation, requested)| (destination, operation, requested)).ok_or_else(unreadable)
    }
}

impl Receipt {
    pub(super) fn parse(mut bytes: &[u8]) -> Result<Self, CallError> {
        let receipt = decode_next(&mut bytes).map_err(|_| unreadable())?;
        if bytes.is_empty() {
            return Ok(receipt);
        }
        Ok(Self { recorded: decode(bytes).map_err(|_| unreadable())?, ..receipt })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        if self.recorded.is_empty() { encode(self) } else { [encode(self), encode(&self.recorded)].concat() }
    }
}

pub(super) fn digest(request: &[u8]) -> u128 {
    u128::from_le_bytes(*blake3::hash(request).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// The name under which all nodes learn that a provider's batch API has just failed.
pub(super) fn pause_name(provider: &str, owner: &str) -> String {
    format!("{provider}#batches#{owner}")
}

fn unreadable() -> CallError {
    CallError::Rejected { status: 500, field: None, message: "the record of a provider batch is unreadable".to_owned() }
}

#[cfg(test)]
mod tests {
    use tollgate_llm::Usage;
    use tollgate_node::encode;

    use super::*;

    /// Taken from a running provider batch. Never rewrite these.
    const RECEIPT: &[u8] = include_bytes!("receipt-extensions-11.bin");
    const DESTINATION: &str = r#"{"provider":"p","provider_model":"claude-haiku-4-5","endpoint":"llm/messages",
        "requested_endpoint":"llm/chat/completions","route":"p","model":"m","headers":{"anthropic-beta":"b"},
        "tenant":"default/jobs","context":"mail","response_owner":"0"}"#;

    #[test]
    fn the_format_of_extension_11_is_stable() {
        let receipt = Receipt::parse(RECEIPT).expect("it decodes");
        assert_eq!(encode(&receipt), RECEIPT);
        let cost = receipt.tariff.expect("it has prices").cost(Usage { input: 40, output: 20, ..Usage::default() });
        assert_eq!((cost, receipt.labels.team.as_str(), receipt.max_tokens.1), (70, "search", 100));
        assert!(receipt.reservation.is_some_and(|reservation| reservation.parts.len() == 1));

        let (_, operation, requested) = Destination::parse(DESTINATION).expect("it decodes");
        assert_eq!((operation, requested), (Operation::Messages, Operation::ChatCompletions));
    }
}
