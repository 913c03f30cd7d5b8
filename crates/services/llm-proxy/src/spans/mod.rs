//! One OpenTelemetry span per LLM call, covering all of its attempts.

mod exporter;
mod otlp;
mod trace_parent;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tokio::time::Instant;
use tollgate_api::Secret;
use tollgate_llm::{CallBody, CallRecord, Candidate, Operation, SpanAttributes, SpanValue};
use tollgate_node::{Clock, Entropy};
use url::Url;

use exporter::Exporter;
use otlp::{Span, SpanIds};
use trace_parent::TraceParent;

/// Settings for exporting spans.
#[derive(Clone, Debug)]
pub struct SpanOptions {
    /// The OTLP/HTTP endpoint. `/v1/traces` is appended unless the path ends with it.
    pub endpoint: Secret,
    /// Headers of each export request.
    pub headers: BTreeMap<String, Secret>,
    /// The `service.name` resource attribute.
    pub service_name: String,
    /// The share of calls without a `traceparent` that get a span, from 0 to 1.
    pub sample_ratio: f64,
}

/// Samples calls and exports their spans.
pub struct Spans {
    exporter: Exporter,
    sample_ratio: f64,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Spans {
    /// Starts the export task.
    ///
    /// # Errors
    /// The endpoint or a header is invalid, or TLS cannot be initialized.
    pub fn new(options: &SpanOptions, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> io::Result<Arc<Self>> {
        let exporter = Exporter::start(options).map_err(|error| io::Error::other(format!("tracing: {error}")))?;
        Ok(Arc::new(Self { exporter, sample_ratio: options.sample_ratio, clock, entropy }))
    }

    /// Starts a call's span. A valid `traceparent` determines its trace, and whether it is sampled.
    pub(crate) fn start(&self, operation: Operation, body: &CallBody, traceparent: Option<&str>) -> CallSpan {
        let parent = traceparent.and_then(TraceParent::parse);
        let is_sampled = match parent {
            Some(parent) => parent.is_sampled,
            None => self.sample_ratio >= 1.0 || self.entropy.chance() < self.sample_ratio,
        };
        CallSpan(is_sampled.then(|| {
            let ids = SpanIds {
                trace: parent.map_or_else(|| self.entropy.bits().max(1), |parent| parent.trace_id),
                span: (self.entropy.bits() as u64).max(1),
                parent: parent.map(|parent| parent.span_id),
            };
            Box::new(Recording {
                exporter: self.exporter.clone(),
                ids,
                start_ns: u64::try_from(self.clock.read().wall_ns).unwrap_or(0),
                started: Instant::now(),
                is_streamed: body.is_streamed(),
                first_chunk_s: None,
                attributes: SpanAttributes::new(operation, body),
            })
        }))
    }

    pub(crate) async fn flush(&self) {
        self.exporter.flush().await;
    }
}

/// The span of a call in flight. It is empty if the call is not sampled.
pub(crate) struct CallSpan(Option<Box<Recording>>);

struct Recording {
    exporter: Exporter,
    ids: SpanIds,
    start_ns: u64,
    started: Instant,
    is_streamed: bool,
    first_chunk_s: Option<f64>,
    attributes: SpanAttributes,
}

impl CallSpan {
    /// Records the target of an attempt.
    pub(crate) fn attempt(&mut self, candidate: &Candidate) {
        let Some(recording) = &mut self.0 else { return };
        recording.first_chunk_s = None;
        recording.attributes.attempt(candidate);
        if let Ok(url) = Url::parse(&candidate.provider.base_url) {
            recording.attributes.set("server.address", url.host_str().map(|host| host.trim_matches(['[', ']'])));
            recording.attributes.set("server.port", url.port_or_known_default().map(u64::from));
        }
    }

    /// Reads a response body, or the data of an event.
    pub(crate) fn response(&mut self, json: &[u8]) {
        let Some(recording) = &mut self.0 else { return };
        if recording.is_streamed && recording.first_chunk_s.is_none() {
            recording.first_chunk_s = Some(recording.started.elapsed().as_secs_f64());
        }
        recording.attributes.response(json);
    }

    /// Queues the span for export, without blocking.
    pub(crate) fn end(self, record: &CallRecord) {
        let Some(recording) = self.0 else { return };
        let Recording { exporter, ids, start_ns, started, first_chunk_s, mut attributes, .. } = *recording;
        attributes.set("gen_ai.response.time_to_first_chunk", first_chunk_s.map(SpanValue::Number));
        let (name, attributes) = attributes.end(record);
        let end_ns = start_ns.saturating_add(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX));
        exporter.push(Span { ids, name, start_ns, end_ns, attributes, is_error: record.error.is_some() });
    }
}
