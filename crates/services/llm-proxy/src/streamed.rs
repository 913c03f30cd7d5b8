//! Relays a provider's event stream and meters its usage.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tollgate_llm::{
    CallFailure, EventMeter, EventSplitter, Failure, OutputMeasure, ProviderError, StreamPhase, StreamTranslator,
    Untranslatable, Usage, event_data,
};

use crate::bill::Spent;
use crate::call_error::{CallError, class_of};
use crate::client_response::ClientResponse;
use crate::exchange::Exchange;
use crate::provider_client::{Response, next_chunk};
use crate::provider_response::{passed_back, requested_delay};
use crate::rejection::Failed;

/// The events before the first output are withheld up to this time and size. A provider can still reject the call
/// after them, and failover is possible only while the client has seen nothing.
const PREAMBLE_WAIT: Duration = Duration::from_secs(2);
const MAX_PREAMBLE_BYTES: usize = 1 << 20;

/// How long to keep reading after an error event. Its cause or its usage can follow in another.
const ERROR_WAIT: Duration = Duration::from_millis(500);

/// Why a stream ended early.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error("the provider closed the stream before the response was complete")]
    Closed,
    #[error("timed out reading the provider's response stream")]
    TimedOut,
    #[error("the node is shutting down")]
    Stopping,
    #[error("cannot translate the provider's response: {0}")]
    Untranslatable(#[from] Untranslatable),
}

/// A provider's in-flight stream.
pub(crate) struct Streamed {
    exchange: Exchange,
    response: Response,
    splitter: EventSplitter,
    meter: EventMeter,
    translator: Option<StreamTranslator>,
    /// Events that the client has not received yet.
    output: Vec<u8>,
    /// Whether nothing more is read from the provider.
    is_over: bool,
    stopping: watch::Receiver<bool>,
}

impl Streamed {
    pub(crate) fn new(exchange: Exchange, response: Response) -> Self {
        let Exchange { operation, choices, wants_usage, asks_usage, .. } = exchange;
        let caller = &exchange.bill.caller;
        Self {
            response,
            splitter: EventSplitter::default(),
            meter: EventMeter::new(operation, choices, asks_usage && !wants_usage),
            translator: exchange
                .is_translated()
                .then(|| StreamTranslator::new(exchange.client_format(), wants_usage, caller.now_ms() / 1_000)),
            output: Vec::new(),
            is_over: false,
            stopping: caller.stopping.subscribe(),
            exchange,
        }
    }

    /// Reads up to the first output, and returns the client's stream.
    pub(crate) async fn begin(mut self) -> Result<ClientResponse, Failed> {
        let mut release = None;
        while self.meter.phase() < StreamPhase::Generating
            && self.output.len() < MAX_PREAMBLE_BYTES
            && !self.exchange.is_pending()
        {
            if self.meter.phase() == StreamPhase::Acknowledged
                && *release.get_or_insert(Instant::now() + PREAMBLE_WAIT) <= Instant::now()
            {
                break;
            }
            self.advance(release).await.map_err(|interruption| match interruption {
                Interruption::Closed => self.exchange.interrupted(),
                Interruption::TimedOut => self.exchange.timed_out(),
                Interruption::Stopping => Failed::new(Failure::Late, CallError::Stopping),
                Interruption::Untranslatable(error) => self.exchange.garbled(&format!("cannot be translated: {error}")),
            })?;
        }

        let mut headers = passed_back(&self.response);
        if let Some(error) = self.meter.error().filter(|_| !self.meter.has_output()).cloned() {
            return Err(self.failed(error, headers));
        }
        headers.extend(self.exchange.bill.headers(self.exchange.form, self.response.headers()));
        let events = stream::unfold(Relay(Some(Box::new(self))), |mut relay| async move {
            let events = relay.0.as_mut()?.next().await?;
            Some((events, relay))
        });
        Ok(ClientResponse::events(headers, events.boxed()))
    }

    /// Fails an attempt whose stream reported an error before any output.
    fn failed(self, error: ProviderError, headers: Vec<(&'static str, String)>) -> Failed {
        // An error status lets the client's SDK retry a transient failure. Other errors are forwarded unchanged.
        if self.translator.is_some() || !matches!(error.failure(), Failure::Request | Failure::Unfit) {
            let retry_after = requested_delay(&self.response, self.exchange.bill.caller.now_ms());
            return Failed::in_body(&self.exchange.candidate.id, self.exchange.form, (error, retry_after), headers);
        }
        Failed::by_provider(
            error,
            None,
            ClientResponse::events(headers, stream::iter([Err(self.output.into())]).boxed()),
        )
    }

    /// Returns the next events for the client. Events that end with an error are an `Err`, so that nothing caches them.
    async fn next(&mut self) -> Option<Result<Bytes, Bytes>> {
        while self.output.is_empty() && !self.is_over {
            if let Err(interruption) = self.advance(None).await {
                self.exchange.bill.trace.end(Some(CallFailure::BrokenOff));
                self.output.extend(self.exchange.form.error_event(502, &interruption.to_string()));
                return Some(Err(std::mem::take(&mut self.output).into()));
            }
        }

        let failure = self.meter.error().map(|error| class_of(error.status));
        if self.meter.phase() >= StreamPhase::Finished {
            self.exchange.bill.trace.end(failure);
        }
        let events = Some(Bytes::from(std::mem::take(&mut self.output))).filter(|events| !events.is_empty())?;
        Some(if failure.is_some() { Err(events) } else { Ok(events) })
    }

    /// Processes the next chunk, unless `until` passes first. Settles the call before its last event is forwarded.
    async fn advance(&mut self, until: Option<Instant>) -> Result<(), Interruption> {
        let advanced = self.read_chunk(until).await;
        if self.meter.error().is_some() {
            let until = Instant::now() + ERROR_WAIT;
            while !self.is_over && Instant::now() < until && self.read_chunk(Some(until)).await.is_ok() {}
        }
        self.is_over |= advanced.is_err() || self.meter.error().is_some();
        if (self.is_over || self.meter.phase() == StreamPhase::Closed) && !self.exchange.is_pending() {
            self.exchange.bill.close().await;
        }
        advanced
    }

    async fn read_chunk(&mut self, until: Option<Instant>) -> Result<(), Interruption> {
        let deadline = self.exchange.next_deadline();
        let until = until.filter(|until| *until < deadline);
        let chunk = tokio::select! {
            chunk = timeout_at(until.unwrap_or(deadline), next_chunk(&mut self.response)) => chunk,
            _ = self.stopping.wait_for(|stopping| *stopping) => return Err(Interruption::Stopping),
        };
        let chunk = match chunk {
            Ok(Ok(chunk)) => chunk,
            _ if self.meter.phase() == StreamPhase::Closed => None,
            Ok(Err(_)) if self.meter.phase() < StreamPhase::Finished => None,
            Ok(Err(_)) => return Err(Interruption::Closed),
            Err(_) if until.is_some() => return Ok(()),
            Err(_) => return Err(Interruption::TimedOut),
        };

        self.splitter.push(chunk.as_deref().unwrap_or_default());
        while let Some(event) = self.splitter.next_event() {
            self.relay(event).await?;
        }
        if chunk.is_none() {
            self.end().await?;
        }
        Ok(())
    }

    /// Handles the end of the provider's body. The last event may lack its terminating blank line.
    async fn end(&mut self) -> Result<(), Interruption> {
        let (rest, complete) = (self.splitter.rest(), self.output.len());
        self.is_over = true;
        let relayed = self.relay(rest).await;
        if self.meter.phase() < StreamPhase::Finished {
            self.output.truncate(complete);
            return Err(Interruption::Closed);
        }
        if let Some(translator) = self.translator.as_mut().filter(|_| self.meter.error().is_none()) {
            translator.finish(&mut self.output);
        }
        relayed
    }

    /// Meters an event and appends it to the output.
    async fn relay(&mut self, event: Bytes) -> Result<(), Interruption> {
        let (event, had_failed) = (self.exchange.key.redact(event), self.meter.error().is_some());
        let is_shown = self.meter.read(&event);
        self.exchange.bill.spent = self.spent();
        if let Some(data) = event_data(&event) {
            self.exchange.observe(&data).await;
        }
        match (&mut self.translator, self.meter.error()) {
            (None, _) if is_shown => self.output.extend_from_slice(&event),
            (Some(translator), None) if !event.is_empty() => translator.event(&event, &mut self.output)?,
            _ => {}
        }
        let is_forwarded = self.translator.is_none() && self.meter.has_error_event();
        if let Some(error) = self.meter.error().filter(|_| !had_failed && !is_forwarded) {
            self.output.extend(self.exchange.form.error_event(error.status, &error.message));
        }
        Ok(())
    }

    /// What the events so far show of the usage.
    fn spent(&self) -> Spent {
        let Self { meter, exchange, .. } = self;
        match meter.final_usage().filter(|usage| exchange.measure.accepts(*usage)) {
            Some(usage) => Spent::Reported(usage),
            None if meter.error().is_some() && !meter.has_output() => Spent::Rejected,
            None => {
                let has_ended =
                    meter.phase() == StreamPhase::Closed || self.is_over && meter.phase() == StreamPhase::Finished;
                let max_output = if meter.error().is_some() || self.is_over && !has_ended {
                    exchange.aborted_output(meter.produced_at_most())
                } else if has_ended && exchange.measure == OutputMeasure::Tokenless {
                    let partial = meter.usage().or(Some(Usage::default()));
                    return Spent::Unreported { partial, output: 0, max_output: Some(0) };
                } else {
                    let is_text = matches!(exchange.measure, OutputMeasure::Text | OutputMeasure::Transcript { .. });
                    (has_ended && is_text).then(|| meter.produced_at_most())
                };
                let partial = meter.usage().filter(|usage| exchange.measure.accepts(*usage));
                Spent::Unreported { partial, output: meter.produced(), max_output }
            }
        }
    }

    /// Reads the rest of an abandoned stream for its usage.
    async fn drain(mut self: Box<Self>) {
        self.translator = None;
        while !self.is_over && self.exchange.bill.is_open() && self.advance(None).await.is_ok() {
            self.output.clear();
        }
    }
}

/// Owns a stream for its client, and decides what happens to the call if the client leaves.
struct Relay(Option<Box<Streamed>>);

impl Drop for Relay {
    fn drop(&mut self) {
        let Some(streamed) = self.0.take().filter(|streamed| streamed.exchange.bill.is_open()) else { return };
        if streamed.exchange.is_pending() {
            streamed.exchange.follow();
        } else if streamed.exchange.bill.should_finish() || streamed.meter.phase() == StreamPhase::Finished {
            Arc::clone(&streamed.exchange.bill.caller).detach(streamed.drain());
        }
    }
}
