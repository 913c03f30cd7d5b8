//! Progress of a batch as a stream, with its rate and estimated time left.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::time::{Instant, sleep};
use tollgate_api::{BatchAnswer, BatchProgress};
use tollgate_jobs::Refusal;

use crate::error::JobRequestError;
use crate::job_service::JobService;

/// The poll interval.
const LOOK: Duration = Duration::from_secs(1);

/// Weight of the latest interval in the rate.
const LATEST: f64 = 0.2;

/// The terminal batch statuses.
const OVER: [&str; 4] = ["failed", "completed", "cancelled", "expired"];

/// A moving average of messages ended per second.
#[derive(Clone, Copy, Debug)]
struct Pace {
    ended: u32,
    rate: Option<f64>,
}

impl Pace {
    /// Updates the rate from the total of ended messages and the time since the previous sample.
    fn observe(&mut self, ended: u32, passed: Duration) -> f64 {
        let latest = f64::from(ended.saturating_sub(self.ended)) / passed.as_secs_f64().max(0.001);
        self.ended = ended;
        let rate = self.rate.map_or(latest, |rate| rate + LATEST * (latest - rate));
        self.rate = Some(rate);
        rate
    }
}

struct Watch {
    job_service: JobService,
    pace: Pace,
    looked: Instant,
    /// The batch as of the last poll.
    batch: BatchAnswer,
    is_told: bool,
}

impl Watch {
    async fn next(mut self) -> Option<(BatchProgress, Self)> {
        if self.is_told {
            if OVER.contains(&self.batch.status.as_str()) {
                return None;
            }
            self.look().await?;
        }
        self.is_told = true;
        let rate = self.pace.rate.unwrap_or(0.0);
        let left = f64::from(self.batch.request_count - self.batch.response_count);
        let eta_s = (rate > 0.0).then(|| (left / rate).ceil() as u64);
        Some((BatchProgress { batch: self.batch.clone(), rate: (rate * 10.0).round() / 10.0, eta_s }, self))
    }

    /// Polls the batch after the poll interval. Returns `None` if it was deleted.
    async fn look(&mut self) -> Option<()> {
        loop {
            sleep(LOOK).await;
            match self.job_service.batch(&self.batch.id).await {
                Ok(batch) => {
                    self.pace.observe(batch.response_count, self.looked.elapsed());
                    self.looked = Instant::now();
                    self.batch = batch;
                    return Some(());
                }
                Err(JobRequestError::Refused(Refusal::UnknownBatch)) => return None,
                // Retry, because the job group may be temporarily without a leader.
                Err(_) => {}
            }
        }
    }
}

/// Streams a batch's progress every second until it ends.
pub(crate) fn watch(job_service: JobService, batch: BatchAnswer) -> BoxStream<'static, BatchProgress> {
    let pace = Pace { ended: batch.response_count, rate: None };
    let watch = Watch { job_service, pace, looked: Instant::now(), batch, is_told: false };
    stream::unfold(watch, Watch::next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_what_happens_without_jumping() {
        let mut pace = Pace { ended: 10, rate: None };
        let second = Duration::from_secs(1);
        let rates = [20, 30, 30, 80].map(|ended| (pace.observe(ended, second) * 10.0).round() / 10.0);
        assert_eq!(rates, [10.0, 10.0, 8.0, 16.4]);
    }
}
