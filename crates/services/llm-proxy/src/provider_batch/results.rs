//! Reads the results of a provider batch line by line, and prices them.

use bytes::{Buf, Bytes, BytesMut};
use http::Method;
use tokio::time::timeout;
use tollgate_llm::{
    BatchResult, CallRecord, Charge, ClientFormat, FailedResponse, Operation, ProviderError, RemoteBatch, RemoteState,
    ResponsePin, SpendAmount, Usage, WireForm, served_items, translate_response, usage_of_failure,
};

use super::client::{BatchClient, BatchError};
use super::receipt::Receipt;
use crate::added_cap::{CAP_HEADER, below_maximum};
use crate::call_error::{CallError, class_of};
use crate::client_response::{ClientResponse, ResponseBody};
use crate::follower::{MAX_ITEMS, Snapshot};
use crate::pinning::is_path_segment;
use crate::provider_client::{Response, next_chunk};
use crate::provider_response::{MAX_RESPONSE_BYTES, ReadError};
use crate::rejection::Failed;

/// The bytes that are kept from each end of a line that is too long.
const END_BYTES: usize = 16 << 10;

/// A line of a batch's results.
pub enum ResultLine {
    /// A line that is within the bound of a response.
    Whole(Bytes),
    /// The first and the last bytes of a longer line.
    Ends(Bytes, Bytes),
}

impl ResultLine {
    /// Returns the `custom_id` and the result, or `None` if the line is unreadable.
    pub fn parse(&self) -> Option<(String, BatchResult<'_>)> {
        match self {
            Self::Whole(line) => BatchResult::parse(line),
            Self::Ends(head, tail) => BatchResult::parse_ends(head, tail),
        }
    }
}

/// The lines of a batch's results. Memory is bounded by `MAX_RESPONSE_BYTES`.
pub struct ResultLines {
    /// The paths that have not been opened, each with its least number of lines.
    paths: Vec<(String, u32)>,
    response: Option<Response>,
    buffer: BytesMut,
    /// The start of the buffer has no line break.
    searched: usize,
    /// The start of the current line, once it has become too long. The buffer then holds only its end.
    head: Option<Bytes>,
    /// Number of lines that the open response must still have.
    missing: u32,
}

/// The result of one call of a provider batch.
pub struct BatchOutcome {
    /// The response in the caller's format, or why there is none.
    pub response: Result<ClientResponse, CallError>,
    /// What the provider bills, or `None` if it bills nothing.
    pub amount: Option<SpendAmount>,
}

impl BatchClient {
    /// Starts to read the results of a batch. There are none before it has ended.
    ///
    /// # Errors
    /// Fails if the batch names a file with an invalid ID.
    pub fn results(&self, batch: RemoteBatch) -> Result<ResultLines, CallError> {
        let paths = match batch.state {
            RemoteState::Ended(_) if self.operation.form() == WireForm::Anthropic => {
                vec![(format!("{}/{}/results", self.batches(), batch.id), batch.requests)]
            }
            RemoteState::Ended(files) if files.iter().all(|(id, _)| is_path_segment(id)) => {
                files.into_iter().map(|(id, lines)| (format!("files/{id}/content"), lines)).collect()
            }
            _ => return Err(self.garbled("names no results")),
        };
        Ok(ResultLines { paths, response: None, buffer: BytesMut::new(), searched: 0, head: None, missing: 0 })
    }

    /// Returns the next line, or `None` after the last.
    ///
    /// # Errors
    /// Fails if the results are unavailable or incomplete. A missing line would make its call run again.
    pub async fn next_line(&self, lines: &mut ResultLines) -> Result<Option<ResultLine>, BatchError> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &lines.buffer[lines.searched..]) {
                let line = lines.buffer.split_to(std::mem::take(&mut lines.searched) + end + 1).freeze();
                if lines.head.is_none() && line.trim_ascii().is_empty() {
                    continue;
                }
                lines.missing = lines.missing.saturating_sub(1);
                return Ok(Some(match lines.head.take() {
                    Some(head) => ResultLine::Ends(head, line),
                    None => ResultLine::Whole(self.key.redact(line)),
                }));
            }
            if lines.head.is_some() || lines.buffer.len() > MAX_RESPONSE_BYTES {
                lines.head.get_or_insert_with(|| Bytes::copy_from_slice(&lines.buffer[..END_BYTES]));
                lines.buffer.advance(lines.buffer.len().saturating_sub(END_BYTES));
            }
            lines.searched = lines.buffer.len();

            let interrupted = || ReadError::Interrupted.at(self.provider());
            let Some(response) = &mut lines.response else {
                if lines.missing > 0 {
                    return Err(interrupted().into());
                }
                let Some((path, least)) = lines.paths.pop() else { return Ok(None) };
                (lines.response, lines.missing) =
                    (Some(self.send(Method::GET, &path, Default::default()).await?), least);
                continue;
            };
            let chunk = timeout(self.timeout(), next_chunk(response)).await.map_err(|_| self.timed_out())?;
            let chunk = chunk.map_err(|_| interrupted())?;
            lines.response.take_if(|_| chunk.is_none());

            // The last line may lack its line break.
            lines.buffer.extend_from_slice(chunk.as_deref().unwrap_or(b"\n"));
        }
    }

    /// Prices the result of a call. Returns `None` if the call did not run.
    ///
    /// # Errors
    /// Fails if the receipt is unreadable.
    pub fn outcome(&self, result: &BatchResult<'_>, receipt: &[u8]) -> Result<Option<BatchOutcome>, CallError> {
        let (form, is_translated) = (self.requested.form(), self.operation != self.requested);
        let body = match *result {
            BatchResult::Oversized(ref usage) => {
                let amount = amount(&Receipt::parse(receipt)?, usage.as_deref().copied(), u64::MAX);
                let response = Err(ReadError::TooLarge.at(self.provider()));
                return Ok(Some(BatchOutcome { response, amount: Some(amount) }));
            }
            BatchResult::Skipped => return Ok(None),
            BatchResult::Error(status, document) => {
                let parse = |status| ProviderError::of_response(status, document.as_bytes());
                let error = status.map_or_else(|| ProviderError::of_event(document.as_bytes()), parse);
                let mut response = Failed::in_body(self.provider(), form, (error, None), Vec::new()).result;
                if let Some(ClientResponse { body, .. }) =
                    response.as_mut().ok().filter(|_| !is_translated && !document.is_empty())
                {
                    *body = ResponseBody::Whole(Bytes::copy_from_slice(document.as_bytes()));
                }
                return Ok(Some(BatchOutcome {
                    response: response.map(|response| self.with_provider(response)),
                    amount: None,
                }));
            }
            BatchResult::Unreadable => {
                let amount = amount(&Receipt::parse(receipt)?, None, u64::MAX);
                return Ok(Some(BatchOutcome { response: Err(self.garbled("is not a result")), amount: Some(amount) }));
            }
            BatchResult::Response(body) => body.as_bytes(),
        };

        let receipt = Receipt::parse(receipt)?;
        let usage = usage_of_failure(body);
        let amount = (!self.operation.is_free()).then_some(amount(&receipt, usage, body.len() as u64));
        if let Some(FailedResponse { error, has_output }) = FailedResponse::parse(self.operation, body) {
            let response = Failed::in_body(self.provider(), form, (error, None), Vec::new()).result;
            let response = response.map(|response| self.with_provider(response));
            return Ok(Some(BatchOutcome { response, amount: amount.filter(|_| usage.is_some() || has_output) }));
        }

        let body = if is_translated {
            let translated = translate_response(
                ClientFormat { form, is_json_mode: self.destination.is_json_mode },
                body,
                self.caller.now_ms() / 1_000,
            );
            translated.map_err(|error| self.garbled(&format!("cannot be translated: {error}")))
        } else {
            Ok(body.to_vec())
        };
        let cap = below_maximum(receipt.cap, &self.candidate.provider.spec(&self.candidate.model));
        let headers = Vec::from_iter(cap.map(|cap| (CAP_HEADER, cap.to_string())));
        let response = body.map(|body| self.with_provider(ClientResponse::json(200, headers, body.into())));
        Ok(Some(BatchOutcome { response, amount }))
    }

    /// Counts a collected call in the statistics and call records, and pins its stored response to the provider.
    pub fn record(&self, status: u16, body: &[u8], amount: SpendAmount) {
        let destination = &self.destination;
        let record = CallRecord {
            at_ms: self.caller.now_ms(),
            tenant: destination.tenant.clone(),
            context: destination.context.clone(),
            provider: destination.provider.clone(),
            model: self.candidate.model_for(&destination.model).to_owned(),
            attempts: 1,
            is_batched: true,
            input_tokens: amount.input_tokens,
            output_tokens: amount.output_tokens,
            cost_micros: amount.cost_micros,
            error: (status != 200).then(|| class_of(status)),
            ..CallRecord::default()
        };
        self.caller.tracker.note(record);

        if let Some(Snapshot { id, usage, .. }) =
            (self.operation == Operation::Responses).then(|| Snapshot::parse(body)).flatten()
        {
            let pin = ResponsePin {
                provider: destination.provider.clone(),
                route: destination.route.clone(),
                model: destination.model.clone(),
                owner: destination.response_owner.clone(),
                tokens: usage.map(|usage| usage.total()),
            };
            for item in served_items(body, usage, true).into_iter().take(MAX_ITEMS) {
                self.caller.ledger.queue_pin(&item.name, ResponsePin { tokens: item.tokens, ..pin.clone() });
            }
            self.caller.ledger.queue_pin(&id, pin);
        }
    }
}

/// Returns the bill for a response. One without usage counts as its input bound, and one token per byte of output.
fn amount(
    Receipt { tariff, max_tokens: (max_input, max_output), .. }: &Receipt,
    usage: Option<Usage>,
    bytes: u64,
) -> SpendAmount {
    let charge = match usage {
        Some(usage) => {
            // OpenAI reports the standard tier in a batch too.
            let cost_micros = tariff.map_or(0, |tariff| tariff.cost(Usage { tier: None, ..usage }));
            Charge { input: usage.input, exempt_input: 0, output: usage.output, cost_micros }
        }
        None => Charge::at_most(*max_input, (*max_output).min(bytes), tariff.as_ref()),
    };
    SpendAmount {
        calls: 1,
        estimated_calls: u64::from(usage.is_none()),
        input_tokens: charge.input,
        cached_input_tokens: usage.map_or(0, |usage| usage.cached_input),
        output_tokens: charge.output,
        cost_micros: charge.cost_micros,
        ..SpendAmount::default()
    }
}
