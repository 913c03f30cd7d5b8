//! A node's long-term usage history.
//!
//! Samples are aggregated into five-minute intervals. Each interval is appended to a daily file as one JSON line in the
//! API's format, so the files are readable without Tollgate. A crash loses the current interval.
//!
//! ```text
//! metric stream, lanes, mode changes ─► Interval ─► Archive (analytics/2026-12-21.jsonl)
//! ```

mod archive;
pub mod documents;
mod interval;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::{Samples, Telemetry};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tollgate_api::AnalyticsInterval;
use tollgate_node::{Clock, GuardChange, Node};
use tollgate_upstreams::Lanes;

use crate::analytics::archive::Archive;
use crate::analytics::interval::Interval;

/// Timeout of a disk operation.
const DEADLINE: Duration = Duration::from_secs(2);

/// Length of an interval.
const INTERVAL_MS: i64 = 300_000;

/// Maximum intervals per read: one day, or up to 20 MB.
pub const MAX_INTERVALS: usize = 288;

/// Records and reads a node's usage history.
pub struct Analytics {
    archive: Arc<Archive>,
    clock: Arc<dyn Clock>,
    node: Arc<Node>,
    lanes: Arc<Lanes>,
    telemetry: Arc<Telemetry>,
    present: Mutex<Interval>,
    /// Held while an interval moves from memory to disk, so that a concurrent read cannot miss it.
    moving: tokio::sync::Mutex<()>,
    /// True while a disk operation is in progress.
    is_at_disk: Arc<AtomicBool>,
}

impl Analytics {
    /// Starts aggregating `samples`. Stores intervals under `data` for `retention`.
    pub fn start(
        (node, lanes, telemetry): (Arc<Node>, Arc<Lanes>, Arc<Telemetry>),
        clock: Arc<dyn Clock>,
        mut samples: Samples,
        data: &Path,
        retention: Duration,
    ) -> Arc<Self> {
        let archive = Arc::new(Archive::new(data.join("analytics"), retention));
        let changes = changes_of(&node);
        let present = Mutex::new(Interval::new(clock.wall_ms(), changes.last().cloned()));
        let moving = tokio::sync::Mutex::default();
        let analytics =
            Arc::new(Self { archive, clock, node, lanes, telemetry, present, moving, is_at_disk: Arc::default() });

        let summed_up = Arc::downgrade(&analytics);
        tokio::spawn(async move {
            while let Some(sample) = samples.next().await
                && let Some(analytics) = summed_up.upgrade()
            {
                let (now_ms, lanes) = (analytics.clock.wall_ms(), analytics.lanes.statuses());
                let is_over = {
                    let mut present = analytics.present.lock();
                    present.add(&sample);
                    present.add_lanes(&lanes);
                    present.add_models(analytics.telemetry.llm_totals());
                    present.is_over(now_ms)
                };
                if is_over {
                    analytics.write().await;
                }
            }
        });
        analytics
    }

    /// Persists the current interval and starts the next.
    pub async fn write(&self) {
        let _moving = self.moving.lock().await;
        let (now_ms, lanes, changes) = (self.clock.wall_ms(), self.lanes.statuses(), changes_of(&self.node));
        let interval = {
            let mut present = self.present.lock();
            present.add_lanes(&lanes);
            present.add_models(self.telemetry.llm_totals());
            present.end(now_ms, &changes)
        };
        if let Err(error) = self.in_background(move |archive| archive.append(&interval)).await {
            tracing::warn!(%error, "failed to write analytics interval; dropping it");
        }
    }

    /// Returns up to [`MAX_INTERVALS`] intervals that overlap `from_ms..until_ms`, oldest first. Also returns the start
    /// time of the next page, if any.
    ///
    /// # Errors
    /// Fails if a file is unreadable or the disk operation times out.
    pub async fn read(&self, from_ms: i64, until_ms: i64) -> io::Result<(Vec<AnalyticsInterval>, Option<i64>)> {
        let _moving = self.moving.lock().await;
        let present = self.present.lock().document(self.clock.wall_ms(), &changes_of(&self.node));
        let mut intervals =
            self.in_background(move |archive| archive.read(from_ms, until_ms, MAX_INTERVALS + 1)).await?;
        if present.until_ms > from_ms && present.from_ms < until_ms {
            intervals.push(present);
        }

        let next_ms = intervals.get(MAX_INTERVALS).map(|next| next.from_ms);
        intervals.truncate(MAX_INTERVALS);
        Ok((intervals, next_ms))
    }

    /// Runs a file operation on its own thread, so that a hung disk does not block the node.
    async fn in_background<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Archive) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.is_at_disk.swap(true, Ordering::AcqRel) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "a previous disk operation is still in progress"));
        }
        let (archive, is_at_disk) = (Arc::clone(&self.archive), Arc::clone(&self.is_at_disk));
        let (done, result) = oneshot::channel();
        let thread = std::thread::Builder::new().name("analytics".to_owned()).spawn(move || {
            let result = act(&archive);
            is_at_disk.store(false, Ordering::Release);
            drop(done.send(result));
        });
        thread.inspect_err(|_| self.is_at_disk.store(false, Ordering::Release))?;
        match timeout(DEADLINE, result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(io::Error::other("the analytics I/O thread panicked")),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "disk operation timed out")),
        }
    }
}

fn changes_of(node: &Node) -> Vec<GuardChange> {
    node.guards().state().changes().iter().cloned().collect()
}
