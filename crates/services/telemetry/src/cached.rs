//! Shares one recent result among callers, so that many readers cost as much as one.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// Slightly under a second, so that a caller that polls every second always gets a new value.
const MAX_AGE: Duration = Duration::from_millis(900);

/// A value that is computed on demand, at most about once a second.
pub struct Cached<T>(Mutex<Option<(Instant, T)>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Cached<T> {
    /// Returns the cached value, or awaits `compute` if it has expired. Concurrent callers wait for that result.
    pub async fn get(&self, compute: impl Future<Output = T>) -> T {
        let mut cached = self.0.lock().await;
        if let Some((_, value)) = cached.as_ref().filter(|(computed, _)| computed.elapsed() < MAX_AGE) {
            return value.clone();
        }
        let value = compute.await;
        *cached = Some((Instant::now(), value.clone()));
        value
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;

    async fn slowly(value: u32) -> u32 {
        sleep(2 * MAX_AGE).await;
        value
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_result_until_it_expires() {
        let cached = Cached::default();
        assert_eq!(join_all((1..=10).map(|value| cached.get(slowly(value)))).await, [1; 10]);

        sleep(MAX_AGE).await;
        assert!(timeout(MAX_AGE, cached.get(slowly(2))).await.is_err());
        assert_eq!(cached.get(slowly(3)).await, 3, "a cancelled caller must not block the next");
    }
}
