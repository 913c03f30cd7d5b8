//! Remembers why a provider is paused or its circuit breaker is open, for the calls that are not sent meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_llm::Failure;

use crate::rejection::Failed;

/// How long an error is remembered after its `Retry-After` delay.
const MEMORY: Duration = Duration::from_secs(300);

/// The last transient error of each provider, and its expiry.
#[derive(Default)]
pub(crate) struct LastErrors(Mutex<BTreeMap<String, (String, Instant)>>);

impl LastErrors {
    /// Records a failed request.
    pub(crate) fn record(&self, provider: &str, failed: &Failed) {
        if !matches!(failed.failure, Failure::Limited | Failure::Passing) {
            return;
        }
        let text = match (&failed.result, failed.provider_error()) {
            (Err(error), _) => error.to_string(),
            // Other tenants read the text, and other errors may quote the request.
            (_, Some(error)) if matches!(error.status, 429 | 498 | 503 | 529) => error.message.clone(),
            (Ok(response), _) => format!("status {}", response.status),
        };
        let (mut last_errors, now) = (self.0.lock(), Instant::now());
        last_errors.retain(|_, (_, expiry)| *expiry > now);
        last_errors.insert(provider.to_owned(), (text, now + failed.retry_after.unwrap_or_default() + MEMORY));
    }

    pub(crate) fn last(&self, provider: &str) -> Option<String> {
        let (text, expiry) = self.0.lock().get(provider).cloned()?;
        (expiry > Instant::now() && !text.is_empty()).then_some(text)
    }
}
