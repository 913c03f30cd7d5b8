//! The shared buckets of inline limits that this node has received requests for.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use tollgate_limiter::{Key, Matched};

use crate::schema::Subject;

/// Maximum number of buckets. A prefix may hold as many as remain free, so it cannot displace all others. Further buckets
/// enforce their limits without the legacy usage.
const MAX_BUCKETS: usize = 2_000;

/// A bucket is followed for one window after its last request, within these bounds.
const MIN_IDLE: Duration = Duration::from_secs(60);
const MAX_IDLE: Duration = Duration::from_secs(3_600);

/// Time after a bucket's first request at which requests stop waiting for its legacy usage.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The table that requests fill and the inline reader polls.
#[derive(Default)]
pub(crate) struct InlineBuckets {
    table: Mutex<Table>,
    /// Wakes the reader when requests wait for a new bucket.
    pub(crate) added: Notify,
}

/// A bucket, with the parameters of its latest request.
pub(crate) struct InlineBucket {
    pub(crate) subject: Subject,
    pub(crate) matched: Matched,
}

#[derive(Default)]
struct Table {
    entries: BTreeMap<(Subject, Key), Entry>,
    /// Number of entries of each prefix.
    prefixes: BTreeMap<String, usize>,
    is_redis_down: bool,
    /// Whether the log reports that the table is full.
    has_warned: bool,
}

struct Entry {
    matched: Matched,
    expires: Instant,
    /// Requests wait until the sender is dropped or the deadline passes.
    gate: Option<(watch::Sender<()>, Instant)>,
}

impl InlineBuckets {
    /// Adds or renews a bucket. Returns a future to await if its earlier usage is still being charged.
    pub(crate) fn follow(&self, subject: Subject, matched: Matched, now: Instant) -> Option<BoxFuture<'static, ()>> {
        let window = Duration::from_nanos(matched.limit.algorithm.window_ns().unsigned_abs());
        let (id, expires) = ((subject, matched.bucket.key), now + window.clamp(MIN_IDLE, MAX_IDLE));
        let mut table = self.table.lock();
        if let Some(entry) = table.entries.get_mut(&id) {
            (entry.matched, entry.expires) = (matched, expires);
            return entry.wait(now);
        }
        if !table.reserve(id.0.parts().0) {
            return None;
        }

        let gate = (!table.is_redis_down).then(|| (watch::Sender::new(()), now + MAX_WAIT));
        let wait = table.entries.entry(id).or_insert(Entry { matched, expires, gate }).wait(now);
        self.added.notify_one();
        wait
    }

    /// True if a bucket of this endpoint is followed.
    pub(crate) fn contains(&self, subject: &Subject) -> bool {
        let table = self.table.lock();
        table.entries.range((subject.clone(), Key::default())..).next().is_some_and(|((next, _), _)| next == subject)
    }

    /// Returns all buckets.
    pub(crate) fn all(&self) -> Vec<InlineBucket> {
        self.select(|_| true)
    }

    /// Returns the buckets that requests may be waiting for.
    pub(crate) fn awaited(&self) -> Vec<InlineBucket> {
        self.select(|entry| entry.gate.is_some())
    }

    fn select(&self, is_wanted: fn(&Entry) -> bool) -> Vec<InlineBucket> {
        let table = self.table.lock();
        let wanted = table.entries.iter().filter(|(_, entry)| is_wanted(entry));
        wanted
            .map(|((subject, _), entry)| InlineBucket { subject: subject.clone(), matched: entry.matched.clone() })
            .collect()
    }

    /// Releases the requests that wait for a bucket.
    pub(crate) fn release(&self, bucket: &InlineBucket) {
        let id = (bucket.subject.clone(), bucket.matched.bucket.key);
        self.table.lock().entries.entry(id).and_modify(|entry| entry.gate = None);
    }

    /// Releases all waiting requests. None waits until [`Self::redis_responded`] is called.
    pub(crate) fn redis_failed(&self) {
        let mut table = self.table.lock();
        table.is_redis_down = true;
        table.entries.values_mut().for_each(|entry| entry.gate = None);
    }

    /// Lets the first requests of later buckets wait.
    pub(crate) fn redis_responded(&self) {
        self.table.lock().is_redis_down = false;
    }

    /// Removes idle buckets.
    pub(crate) fn sweep(&self, now: Instant) {
        let mut table = self.table.lock();
        let Table { entries, prefixes, has_warned, .. } = &mut *table;
        for ((subject, _), _) in entries.extract_if(.., |_, entry| entry.expires <= now) {
            *prefixes.get_mut(subject.parts().0).expect("every entry is counted") -= 1;
        }
        prefixes.retain(|_, count| *count > 0);
        *has_warned &= entries.len() >= MAX_BUCKETS / 4;
    }
}

impl Table {
    /// Counts a new entry. Returns false if the prefix has used its share.
    fn reserve(&mut self, prefix: &str) -> bool {
        let fits = self.prefixes.get(prefix).unwrap_or(&0) + self.entries.len() < MAX_BUCKETS;
        if fits {
            *self.prefixes.entry(prefix.to_owned()).or_default() += 1;
        } else if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(prefix, "too many inline limits share Redis counters; further ones ignore legacy requests");
        }
        fits
    }
}

impl Entry {
    fn wait(&self, now: Instant) -> Option<BoxFuture<'static, ()>> {
        let (sender, deadline) = self.gate.as_ref().filter(|(_, deadline)| now < *deadline)?;
        let (mut gate, deadline) = (sender.subscribe(), *deadline);
        Some(async move { timeout_at(deadline, gate.changed()).map(drop).await }.boxed())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tollgate_limiter::{Algorithm, BucketId, Limit, LimitName, Quota};

    use super::*;

    fn waits(buckets: &InlineBuckets, prefix: &str, endpoint: usize, now: Instant) -> bool {
        let algorithm = Algorithm::SlidingWindow(Quota::new(5, 1_000_000_000).expect("a valid quota"));
        let limit = Arc::new(Limit::new(LimitName::inline(), algorithm));
        let matched = Matched::new(BucketId::default(), limit, 1, |_| None);
        buckets.follow(Subject::new(prefix, &endpoint.to_string()), matched, now).is_some()
    }

    #[test]
    fn requests_wait_only_for_the_first_read_from_an_available_redis() {
        let (buckets, now) = (InlineBuckets::default(), Instant::now());
        assert!(waits(&buckets, "app", 1, now));
        assert!(waits(&buckets, "app", 1, now), "concurrent requests wait too");
        assert!(!waits(&buckets, "app", 1, now + MAX_WAIT));
        buckets.release(&buckets.awaited()[0]);
        assert!(!waits(&buckets, "app", 1, now));

        assert!(waits(&buckets, "app", 2, now));
        buckets.redis_failed();
        assert!(!waits(&buckets, "app", 2, now) && !waits(&buckets, "app", 3, now));
        buckets.redis_responded();
        assert!(waits(&buckets, "app", 4, now));
    }

    #[test]
    fn a_prefix_leaves_capacity_for_others_and_idle_buckets_expire() {
        let (buckets, now) = (InlineBuckets::default(), Instant::now());
        let fill = |prefix| (0..MAX_BUCKETS).filter(|endpoint| waits(&buckets, prefix, *endpoint, now)).count();
        assert_eq!((fill("a"), fill("b")), (1_000, 500));
        buckets.sweep(now + MIN_IDLE);
        assert_eq!(fill("b"), 1_000);
    }
}
