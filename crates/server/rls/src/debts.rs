//! Writes the hits beyond a limit to their buckets, at a bounded rate.
//!
//! Each write takes a commit and a settlement record, and a flood of denied requests can cause any number. A bucket
//! therefore has one write at a time, later hits merge into its next write, and all buckets share one pace.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tollgate_limiter::{Key, Matched};
use tollgate_listener::Warning;
use tollgate_node::{AcquireError, Node};

use crate::descriptors::Rate;

/// Maximum number of buckets with hits to write. Further hits are logged and dropped.
const MAX_BUCKETS: usize = 10_000;

/// The sustained time between two writes of a node. Their records then take about 16 MB.
const INTERVAL: Duration = Duration::from_millis(10);

/// Unused intervals accumulate for this long.
const BURST: Duration = Duration::from_secs(10);

/// Hits that exceeded a bucket's capacity.
#[derive(Clone)]
pub(crate) struct Debt {
    /// The bucket, with the hits as its cost.
    pub bucket: Matched,
    /// The same bucket under [`Rate::ceiling`].
    pub ceiling: Matched,
    pub rate: Rate,
    /// The hits are not known to be usage. They count as one, and only in a window that is reached but not exceeded.
    pub is_tentative: bool,
    /// The hits do not count after this time, such as the end of their window.
    pub expires: Instant,
}

impl Debt {
    fn merge(&mut self, later: Self, now: Instant) {
        if self.expires <= now || self.is_tentative {
            *self = later;
        } else if !later.is_tentative {
            self.bucket.cost = self.bucket.cost.saturating_add(later.bucket.cost);
        }
    }

    /// Returns the hits to write to a bucket with this `usage`.
    fn countable(&self, usage: u64) -> u64 {
        if self.is_tentative {
            u64::from(usage == self.rate.capacity())
        } else {
            self.rate.countable(self.bucket.cost, usage)
        }
    }
}

/// A bucket that has a writer.
struct Pending {
    /// The hits for the write after the current one.
    next: Option<Debt>,
    progress: watch::Receiver<Progress>,
}

/// The state of a bucket's writer. Its channel closes once the bucket is no longer pending.
#[derive(Default)]
struct Progress {
    /// The writes that have succeeded or failed.
    ended_writes: u64,
    /// The current write waits for the pace, which can take minutes.
    is_delayed: bool,
}

impl Pending {
    /// Waits for the hits that are pending now, unless the pace delays them.
    fn written(&self) -> impl Future<Output = ()> + use<> {
        let mut progress = self.progress.clone();
        let last_write = progress.borrow().ended_writes + 1 + u64::from(self.next.is_some());
        let is_over = move |progress: &Progress| progress.ended_writes >= last_write || progress.is_delayed;
        async move { drop(progress.wait_for(is_over).await) }
    }
}

/// A node's unwritten debts.
pub(crate) struct Debts {
    node: Arc<Node>,
    pending: Mutex<BTreeMap<Key, Pending>>,
    /// The next write is due [`BURST`] before this time.
    paced_until: Mutex<Instant>,
    warning: Warning,
}

impl Debts {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, pending: Mutex::default(), paced_until: Mutex::new(Instant::now()), warning: Warning::default() }
    }

    /// Starts to count a debt. If it is the bucket's only one, returns a future like [`Debts::written`].
    pub(crate) fn add(self: &Arc<Self>, debt: Debt) -> Option<impl Future<Output = ()> + use<>> {
        let mut pending = self.pending.lock();
        let is_full = pending.len() >= MAX_BUCKETS;
        match pending.entry(debt.bucket.bucket.key) {
            Entry::Occupied(mut entry) => match &mut entry.get_mut().next {
                Some(earlier) => earlier.merge(debt, Instant::now()),
                next @ None => *next = Some(debt),
            },
            Entry::Vacant(_) if is_full => self.warn(&"too many buckets wait for a write"),
            Entry::Vacant(entry) => {
                let (sender, progress) = watch::channel(Progress::default());
                tokio::spawn(Arc::clone(self).write_all(debt, sender));
                return Some(entry.insert(Pending { next: None, progress }).written());
            }
        }
        None
    }

    /// Waits for the hits that a bucket has now, which takes at most two writes. Returns early if the pace delays one.
    pub(crate) async fn written(&self, bucket: Key) {
        let written = self.pending.lock().get(&bucket).map(Pending::written);
        if let Some(written) = written {
            written.await;
        }
    }

    /// Returns whether a bucket has hits that may not be written yet.
    pub(crate) fn is_pending(&self, bucket: Key) -> bool {
        self.pending.lock().contains_key(&bucket)
    }

    /// Logs that hits were not counted.
    pub(crate) fn warn(&self, error: &dyn std::fmt::Display) {
        if self.warning.is_due() {
            tracing::warn!(%error, "the rate limit service failed to count the hits of a denied request");
        }
    }

    /// Writes a debt, and then those that its bucket gets in the meantime.
    async fn write_all(self: Arc<Self>, first: Debt, progress: watch::Sender<Progress>) {
        let (key, mut next) = (first.bucket.bucket.key, Some(first));
        while let Some(debt) = next {
            if let Err(error) = self.write(debt, &progress).await {
                self.warn(&error);
            }
            let mut pending = self.pending.lock();
            next = pending.get_mut(&key).and_then(|bucket| bucket.next.take());
            if next.is_none() {
                pending.remove(&key);
            }
            progress.send_modify(|progress| progress.ended_writes += 1);
        }
    }

    async fn write(&self, debt: Debt, progress: &watch::Sender<Progress>) -> Result<(), AcquireError> {
        let cost = debt.countable(self.node.buckets().usage(debt.ceiling.clone()).await?);
        if cost == 0 {
            return Ok(());
        }
        if let Some(turn) = self.take_turn() {
            progress.send_modify(|progress| progress.is_delayed = true);
            sleep_until(turn).await;
            progress.send_modify(|progress| progress.is_delayed = false);
        }
        match debt.expires.checked_duration_since(Instant::now()) {
            Some(lifetime) => self.node.buckets().overdraw(&Matched { cost, ..debt.bucket }, lifetime).await,
            None => Ok(()),
        }
    }

    /// Reserves a write, and returns its time unless it is due now.
    fn take_turn(&self) -> Option<Instant> {
        let (mut paced_until, now) = (self.paced_until.lock(), Instant::now());
        *paced_until = now.max(*paced_until) + INTERVAL;
        (*paced_until > now + BURST).then(|| *paced_until - BURST)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_wait_ends_with_the_write_that_was_pending_or_when_the_pace_delays_it() {
        for (ended_writes, is_delayed, expected) in [(3, false, false), (4, false, true), (3, true, true)] {
            let (sender, progress) = watch::channel(Progress { ended_writes: 3, is_delayed: false });
            let written = Pending { next: None, progress }.written();
            sender.send_replace(Progress { ended_writes, is_delayed });
            assert_eq!(written.now_or_never().is_some(), expected, "{ended_writes} writes, delayed: {is_delayed}");
        }
    }
}
