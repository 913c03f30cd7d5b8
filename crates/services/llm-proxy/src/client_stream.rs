//! Ends a client's response stream at its deadline or on shutdown.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tollgate_llm::{CallFailure, WireForm};

use crate::trace::Trace;

/// Ends a stream at the deadline or on shutdown, with an error event in the client's API format.
pub(crate) fn bounded(
    events: BoxStream<'static, Result<Bytes, Bytes>>,
    (deadline, mut stopping): (Instant, watch::Receiver<bool>),
    form: WireForm,
    trace: Trace,
) -> BoxStream<'static, Result<Bytes, Bytes>> {
    let end = Box::pin(async move {
        tokio::select! {
            () = sleep_until(deadline) => (504, "timed out before the response was complete", CallFailure::Timeout),
            _ = stopping.wait_for(|stopping| *stopping) => (503, "the node is shutting down", CallFailure::BrokenOff),
        }
    });
    let bounded = stream::unfold(Some((events, end, trace)), move |stream| async move {
        let (mut events, mut end, trace) = stream?;
        let (status, problem, failure) = tokio::select! {
            biased;
            next = events.next() => return next.map(|part| (part, Some((events, end, trace)))),
            ended = &mut end => ended,
        };
        trace.end(Some(failure));
        Some((Err(form.error_event(status, problem).into()), None))
    });
    bounded.boxed()
}
