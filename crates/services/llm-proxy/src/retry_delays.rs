//! Tracks the `Retry-After` delays during which a provider's model must not be called.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The `Retry-After` deadlines, by provider and model.
#[derive(Debug, Default)]
pub(crate) struct RetryDelays(Mutex<BTreeMap<String, Instant>>);

impl RetryDelays {
    /// Pauses calls to a model. Never shortens an active pause, because responses can arrive out of order.
    pub(crate) fn begin(&self, model: String, pause: Duration) {
        let now = Instant::now();
        let mut ends = self.0.lock();
        ends.retain(|_, end| *end > now);
        let end = ends.entry(model).or_insert(now);
        *end = (*end).max(now + pause);
    }

    /// Returns the time left in a model's pause, if it is paused.
    pub(crate) fn left(&self, model: &str) -> Option<Duration> {
        let left = self.0.lock().get(model)?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_lasts_as_long_as_the_longest_that_was_asked_for() {
        let (retry_delays, seconds) = (RetryDelays::default(), Duration::from_secs);
        retry_delays.begin("a".to_owned(), seconds(10));
        tokio::time::advance(seconds(4)).await;
        retry_delays.begin("a".to_owned(), seconds(2));
        assert_eq!((retry_delays.left("a"), retry_delays.left("b")), (Some(seconds(6)), None));
        tokio::time::advance(seconds(6)).await;
        assert_eq!(retry_delays.left("a"), None);
    }
}
