//! Relays a provider's event stream and meters its usage.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tollgate_llm::{CallFailure, EventMeter, EventSplitter, Prices, Usage, WireForm};

use crate::attempt::Sent;
use crate::provider_client::{Response, next_chunk};
use crate::redaction::CallKey;
use crate::trace::Trace;

const BROKEN_OFF: &str = "the provider closed the stream before the response was complete";

/// Idle timeout before the first chunk and between chunks.
pub(crate) const IDLE: Duration = Duration::from_secs(120);

/// A provider's in-flight stream and its usage so far.
pub(crate) struct Streamed {
    pub(crate) response: Response,
    pub(crate) splitter: EventSplitter,
    pub(crate) meter: EventMeter,
    pub(crate) form: WireForm,
    pub(crate) sent: Sent,
    pub(crate) key: CallKey,
    pub(crate) deadline: Instant,
    /// Set when the node starts shutting down.
    pub(crate) stopping: watch::Receiver<bool>,
    /// The call's record and the model's prices.
    pub(crate) trace: (Trace, Option<Prices>),
    pub(crate) on_usage: Box<dyn FnOnce(Usage) + Send>,
}

impl Streamed {
    /// Returns the next events to forward to the client, or `None` at the end of the stream.
    ///
    /// # Errors
    /// Fails if the stream is interrupted or times out, or the node shuts down.
    pub(crate) async fn events(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            let until = self.deadline.min(Instant::now() + IDLE);
            let part = tokio::select! {
                part = timeout_at(until, next_chunk(&mut self.response)) => part,
                _ = self.stopping.wait_for(|stopping| *stopping) => return Err("the node is shutting down".to_owned()),
            };
            let part = match part {
                Ok(Ok(Some(part))) => part,
                Ok(Ok(None)) => {
                    // The last event may lack its terminating blank line.
                    let rest = self.splitter.rest();
                    let is_shown = !rest.is_empty() && self.meter.read(&rest);
                    if !self.meter.has_ended() {
                        return Err(BROKEN_OFF.to_owned());
                    }
                    self.note_cost();
                    return Ok(is_shown.then(|| self.key.redact(rest)));
                }
                Ok(Err(_)) => return Err(BROKEN_OFF.to_owned()),
                Err(_) => return Err("timed out reading the provider's response stream".to_owned()),
            };

            self.splitter.push(&part);
            let mut shown = BytesMut::new();
            while let Some(event) = self.splitter.next_event() {
                if self.meter.read(&event) {
                    shown.extend_from_slice(&event);
                }
            }

            self.note_cost();
            if !shown.is_empty() {
                return Ok(Some(self.key.redact(shown.freeze())));
            }
        }
    }

    /// Records the usage so far, which is settled when the stream ends or the client disconnects.
    fn note_cost(&mut self) {
        let produced = Usage { input: self.sent.estimate.input, cached_input: 0, output: self.meter.produced() };
        let usage = self.meter.usage().unwrap_or(produced);
        self.sent.reserved.cost(usage);
        self.trace.0.cost(usage, self.trace.1);
    }

    /// Returns the client's stream, starting with the already read bytes in `first`. An interrupted stream ends with an
    /// error event in the client's API format.
    pub(crate) fn into_body(self, first: Bytes) -> BoxStream<'static, Result<Bytes, Bytes>> {
        let rest = stream::unfold(Some(self), |streamed| async move {
            let mut streamed = streamed?;
            match streamed.events().await {
                // Forward the provider's error event as a failure, so that it is not cached.
                Ok(Some(events)) if streamed.meter.has_failed() => {
                    streamed.trace.0.end(Some(CallFailure::Provider));
                    Some((Err(events), None))
                }
                Ok(Some(events)) => Some((Ok(events), Some(streamed))),
                Ok(None) => {
                    streamed.trace.0.end(None);
                    if let Some(usage) = streamed.meter.usage() {
                        (streamed.on_usage)(usage);
                    }
                    None
                }
                Err(problem) => {
                    streamed.trace.0.end(Some(CallFailure::BrokenOff));
                    Some((Err(streamed.form.error_event(502, &problem).into()), None))
                }
            }
        });
        stream::once(async { Ok(first) }).chain(rest).boxed()
    }
}
