//! Sends spans to an OTLP/HTTP collector in batches. A slow collector loses spans and never delays a call.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use url::Url;

use super::SpanOptions;
use super::otlp::{Span, export_request};

/// Capacity of the queue, beyond which new spans are dropped. These three are the OpenTelemetry SDKs' defaults.
const MAX_QUEUED: usize = 2_048;
const MAX_BATCH: usize = 512;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a span waits for others to share its request.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Delays before the retries of a batch.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// How long an unreachable collector may delay shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum time between warnings, so that an outage does not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

type ExportError = Box<dyn Error + Send + Sync>;

/// A handle to the export task, which ends when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Exporter {
    queue: mpsc::Sender<Message>,
    /// Number of spans lost since the last warning.
    dropped: Arc<AtomicUsize>,
}

enum Message {
    Span(Span),
    /// Ends the batch. The sender is dropped once the batch is exported.
    Flush(oneshot::Sender<()>),
}

impl Exporter {
    pub(super) fn start(options: &SpanOptions) -> Result<Self, ExportError> {
        let (queue, messages) = mpsc::channel(MAX_QUEUED);
        let dropped = Arc::default();
        tokio::spawn(run(Collector::new(options)?, messages, Arc::clone(&dropped)));
        Ok(Self { queue, dropped })
    }

    pub(super) fn push(&self, span: Span) {
        if self.queue.try_send(Message::Span(span)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) async fn flush(&self) {
        let (done, exported) = oneshot::channel();
        let flushing = async {
            self.queue.send(Message::Flush(done)).await.ok();
            exported.await.ok();
        };
        if timeout(FLUSH_TIMEOUT, flushing).await.is_err() {
            tracing::warn!("timed out exporting the remaining spans");
        }
    }
}

async fn run(collector: Collector, mut messages: mpsc::Receiver<Message>, dropped: Arc<AtomicUsize>) {
    let (mut next_warning, mut last_error) = (Instant::now(), None);
    while let Some((batch, _flush)) = next_batch(&mut messages).await {
        if !batch.is_empty()
            && let Err(error) = collector.export(&batch).await
        {
            dropped.fetch_add(batch.len(), Ordering::Relaxed);
            last_error = Some(root_cause(&*error));
        }
        if Instant::now() >= next_warning
            && let spans @ 1.. = dropped.swap(0, Ordering::Relaxed)
        {
            let error = last_error.take().unwrap_or_else(|| "the queue is full".to_owned());
            tracing::warn!(spans, %error, "failed to export spans");
            next_warning = Instant::now() + WARNING_INTERVAL;
        }
    }
}

/// Collects spans until the batch is full, due or flushed.
async fn next_batch(messages: &mut mpsc::Receiver<Message>) -> Option<(Vec<Span>, Option<oneshot::Sender<()>>)> {
    let mut next = Some(messages.recv().await?);
    let (mut batch, due) = (Vec::new(), Instant::now() + BATCH_DELAY);
    while let Some(message) = next.take() {
        match message {
            Message::Span(span) => batch.push(span),
            Message::Flush(done) => return Some((batch, Some(done))),
        }
        if batch.len() < MAX_BATCH {
            next = timeout_at(due, messages.recv()).await.ok().flatten();
        }
    }
    Some((batch, None))
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

struct Collector {
    client: reqwest::Client,
    url: Url,
    service_name: String,
}

impl Collector {
    fn new(options: &SpanOptions) -> Result<Self, ExportError> {
        let mut url = Url::parse(options.endpoint.expose())?;
        url.set_path(&format!("{}/v1/traces", url.path().trim_end_matches('/').trim_end_matches("/v1/traces")));
        let mut headers = HeaderMap::new();
        for (name, value) in &options.headers {
            let mut value = HeaderValue::from_bytes(value.expose().as_bytes())?;
            value.set_sensitive(true);
            headers.insert(HeaderName::try_from(name)?, value);
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));

        // A redirect or a proxy variable could send the credentials elsewhere.
        let client = reqwest::Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .timeout(REQUEST_TIMEOUT)
            .user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers);
        let client = if url.scheme() == "http" { client.tls_certs_only([]) } else { client };
        Ok(Self { client: client.build()?, url, service_name: options.service_name.clone() })
    }

    /// Sends a batch, and retries the failures that OTLP defines as transient.
    async fn export(&self, batch: &[Span]) -> Result<(), ExportError> {
        let body = export_request(&self.service_name, batch);
        let mut backoff = BACKOFF.into_iter();
        loop {
            let sent = self.client.post(self.url.clone()).body(body.clone()).send().await;
            let delay = match (sent, backoff.next()) {
                (Ok(response), _) if response.status().is_success() => return Ok(()),
                (Ok(response), Some(delay)) if matches!(response.status().as_u16(), 429 | 502..=504) => {
                    let seconds = response.headers().get(RETRY_AFTER).and_then(|text| text.to_str().ok()?.parse().ok());
                    seconds.map_or(delay, Duration::from_secs).min(REQUEST_TIMEOUT)
                }
                (Ok(response), _) => return Err(format!("the collector returned {}", response.status()).into()),
                (Err(_), Some(delay)) => delay,
                (Err(error), None) => return Err(error.without_url().into()),
            };
            sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spans::otlp::SpanIds;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_export_drops_spans_and_does_not_block_shutdown() {
        let (queue, mut messages) = mpsc::channel(MAX_QUEUED);
        let exporter = Exporter { queue, dropped: Arc::default() };
        for _ in 0..MAX_QUEUED + 3 {
            let (ids, name) = (SpanIds { trace: 1, span: 1, parent: None }, String::new());
            exporter.push(Span { ids, name, start_ns: 0, end_ns: 0, attributes: [].into(), is_error: false });
        }
        exporter.flush().await;
        assert_eq!(exporter.dropped.load(Ordering::Relaxed), 3);
        assert_eq!(next_batch(&mut messages).await.map(|(batch, _)| batch.len()), Some(MAX_BATCH));
    }
}
