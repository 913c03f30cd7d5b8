//! Writes the hits beyond a limit to their buckets, at a bounded rate.
//!
//! Each write takes a commit and a settlement record, and a flood of denied requests can cause any number. A bucket
//! therefore has one write at a time, later hits merge into its next write, and all buckets share one pace.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};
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

/// Maximum number of delayed writes in flight. A flush releases all of them, and must not overload the shards.
const MAX_DELAYED_WRITES: usize = 256;

/// Interval at which a flush checks whether it is complete.
const FLUSH_POLL: Duration = Duration::from_millis(10);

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
    /// The hits that no write has taken yet.
    next: Option<Debt>,
    progress: watch::Receiver<Progress>,
}

/// The state of a bucket's writer. Its channel closes once the bucket is no longer pending.
#[derive(Default)]
struct Progress {
    /// The writes that have succeeded or failed.
    ended_writes: u64,
    /// The writer waits for the pace, which can take minutes. Its hits are back in [`Pending::next`].
    is_delayed: bool,
}

impl Pending {
    /// Waits for the hits that are pending now. Returns `false` early if the pace delays them.
    fn written(&self) -> impl Future<Output = bool> + use<> {
        let mut progress = self.progress.clone();
        let last_write = progress.borrow().ended_writes + 1 + u64::from(self.next.is_some());
        let is_over = move |progress: &Progress| progress.ended_writes >= last_write || progress.is_delayed;
        async move { !progress.wait_for(is_over).await.is_ok_and(|progress| progress.ended_writes < last_write) }
    }

    fn is_delayed(&self) -> bool {
        self.progress.borrow().is_delayed
    }

    fn queue(&mut self, debt: Debt) {
        match &mut self.next {
            Some(earlier) => earlier.merge(debt, Instant::now()),
            next @ None => *next = Some(debt),
        }
    }

    /// Cancels up to `hits` queued hits, and returns their number.
    fn cancel(&mut self, hits: u64) -> u64 {
        let is_usage = |debt: &&mut Debt| !debt.is_tentative && debt.expires > Instant::now();
        let Some(debt) = self.next.as_mut().filter(is_usage) else { return 0 };
        let cancelled = hits.min(debt.bucket.cost);
        debt.bucket.cost -= cancelled;
        self.next.take_if(|debt| debt.bucket.cost == 0);
        cancelled
    }
}

/// A node's unwritten debts.
pub(crate) struct Debts {
    node: Arc<Node>,
    pending: Mutex<BTreeMap<Key, Pending>>,
    /// The next write is due [`BURST`] before this time.
    paced_until: Mutex<Instant>,
    /// The node is stopping, so the pace no longer applies.
    is_flushing: watch::Sender<bool>,
    delayed_writes: Semaphore,
    warning: Warning,
}

impl Debts {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            pending: Mutex::default(),
            paced_until: Mutex::new(Instant::now()),
            is_flushing: watch::Sender::new(false),
            delayed_writes: Semaphore::new(MAX_DELAYED_WRITES),
            warning: Warning::default(),
        }
    }

    /// Starts to count a debt. If it is the bucket's only one, returns [`Pending::written`].
    pub(crate) fn add(self: &Arc<Self>, debt: Debt) -> Option<impl Future<Output = bool> + use<>> {
        let mut pending = self.pending.lock();
        let is_full = pending.len() >= MAX_BUCKETS;
        match pending.entry(debt.bucket.bucket.key) {
            Entry::Occupied(mut entry) => entry.get_mut().queue(debt),
            Entry::Vacant(_) if is_full => self.warn(&"too many buckets wait for a write"),
            Entry::Vacant(entry) => {
                let (sender, progress) = watch::channel(Progress::default());
                tokio::spawn(Arc::clone(self).write_all(debt, sender));
                return Some(entry.insert(Pending { next: None, progress }).written());
            }
        }
        None
    }

    /// Offsets a refund against a bucket's queued hits. Returns the rest, once no earlier write can follow its refund.
    pub(crate) async fn offset(&self, bucket: Key, mut hits: u64) -> u64 {
        loop {
            let written = {
                let mut pending = self.pending.lock();
                let Some(pending) = pending.get_mut(&bucket) else { return hits };
                hits -= pending.cancel(hits);
                if hits == 0 || pending.is_delayed() {
                    return hits;
                }
                pending.written()
            };

            // A write that the pace delays returns its hits to the queue.
            if written.await {
                return hits;
            }
        }
    }

    /// Stops pacing the writes, and waits until all debts are written.
    pub(crate) async fn flush(&self) {
        self.is_flushing.send_replace(true);
        while !self.pending.lock().is_empty() {
            sleep(FLUSH_POLL).await;
        }
    }

    /// Returns whether a bucket has hits that may not be written yet.
    pub(crate) fn is_pending(&self, bucket: Key) -> bool {
        self.pending.lock().get(&bucket).is_some_and(|pending| pending.next.is_some() || !pending.is_delayed())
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
        let cost = self.countable(&debt).await?;
        if cost == 0 {
            return Ok(());
        }
        let Some(turn) = self.take_turn() else { return self.overdraw(debt, cost).await };

        // While the hits wait, later ones can join them, and refunds can cancel them.
        let key = debt.bucket.bucket.key;
        if let Some(pending) = self.pending.lock().get_mut(&key) {
            if let Some(later) = pending.next.replace(debt) {
                pending.queue(later);
            }
            progress.send_modify(|progress| progress.is_delayed = true);
        }
        timeout_at(turn, self.is_flushing.subscribe().wait_for(|is_flushing| *is_flushing)).await.ok();
        let _permit = self.delayed_writes.acquire().await;

        let debt = self.pending.lock().get_mut(&key).and_then(|pending| {
            progress.send_modify(|progress| progress.is_delayed = false);
            pending.next.take()
        });
        let Some(debt) = debt else { return Ok(()) };
        let cost = self.countable(&debt).await?;
        self.overdraw(debt, cost).await
    }

    async fn countable(&self, debt: &Debt) -> Result<u64, AcquireError> {
        Ok(debt.countable(self.node.buckets().usage(debt.ceiling.clone()).await?))
    }

    async fn overdraw(&self, debt: Debt, cost: u64) -> Result<(), AcquireError> {
        match debt.expires.checked_duration_since(Instant::now()).filter(|_| cost > 0) {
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
        for (ended_writes, is_delayed, expected) in [(3, false, None), (4, false, Some(true)), (3, true, Some(false))] {
            let (sender, progress) = watch::channel(Progress { ended_writes: 3, is_delayed: false });
            let written = Pending { next: None, progress }.written();
            sender.send_replace(Progress { ended_writes, is_delayed });
            assert_eq!(written.now_or_never(), expected, "{ended_writes} writes, delayed: {is_delayed}");
        }
    }
}
