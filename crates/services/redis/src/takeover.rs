//! Holds the first requests for a shared limit until its leader has charged the last minute's requests from Redis.
//!
//! A new limit, like every limit of a cluster that has lost its data, begins with a full bucket. The leader stores a
//! checkpoint after its first charge, by which all nodes know that the bucket is current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tollgate_limiter::{BucketId, LimitId, Limits};

use crate::schema::Subject;
use crate::shared;

/// The longest wait of a request.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Time after which a limit no longer holds requests. It covers the first elections of a new cluster.
const MAX_PENDING: Duration = Duration::from_secs(5);

/// The shared limits for which requests need not wait.
#[derive(Default)]
pub(crate) struct Takeover(watch::Sender<Progress>);

#[derive(Default)]
struct Progress {
    /// The version of the limits that `done` and `pending` divide.
    version: Option<u64>,
    done: BTreeSet<LimitId>,
    /// The other shared limits, each with its deadline.
    pending: BTreeMap<LimitId, Instant>,
    is_redis_down: bool,
}

impl Takeover {
    /// Returns a future to await if a shared limit of the endpoint may lack earlier usage.
    pub(crate) fn wait(&self, limits: &Limits, prefix: &str, endpoint: &str) -> Option<BoxFuture<'static, ()>> {
        let (progress, version) = (self.0.borrow(), Some(limits.version()));
        if progress.is_redis_down || (progress.version >= version && progress.pending.is_empty()) {
            return None;
        }
        let subject = Subject::new(prefix, endpoint);
        let matched = shared::limits_of(limits, &subject).map(|matched| matched.bucket.limit);
        let awaited: Vec<LimitId> = matched.filter(|limit| !progress.done.contains(limit)).collect();
        drop(progress);
        if awaited.is_empty() {
            return None;
        }

        let is_over = move |progress: &Progress| {
            let is_pending = awaited.iter().any(|limit| progress.pending.contains_key(limit));
            progress.is_redis_down || (progress.version >= version && !is_pending)
        };
        let mut changes = self.0.subscribe();
        Some(async move { timeout(MAX_WAIT, changes.wait_for(is_over).map(drop)).map(drop).await }.boxed())
    }

    /// Returns whether [`Self::follow`] has received this version of the limits.
    pub(crate) fn follows(&self, limits: &Limits) -> bool {
        self.0.borrow().version == Some(limits.version())
    }

    /// Makes the new shared limits pending, and forgets the deleted ones.
    pub(crate) fn follow(&self, limits: &Limits, now: Instant) {
        let shared: BTreeSet<LimitId> = shared::ids(limits).collect();
        self.0.send_modify(|Progress { version, done, pending, .. }| {
            *version = Some(limits.version());
            done.retain(|limit| shared.contains(limit));
            pending.retain(|limit, _| shared.contains(limit));
            for limit in shared.difference(done) {
                pending.entry(*limit).or_insert(now + MAX_PENDING);
            }
        });
    }

    /// Returns whether requests wait for any limit.
    pub(crate) fn is_pending(&self) -> bool {
        !self.0.borrow().pending.is_empty()
    }

    /// Returns the buckets of `subjects` whose limits are pending.
    pub(crate) fn awaited<'a>(&self, limits: &Limits, subjects: &'a BTreeSet<Subject>) -> Vec<(&'a Subject, BucketId)> {
        let (progress, mut awaited) = (self.0.borrow(), Vec::new());
        for subject in subjects {
            let buckets = shared::limits_of(limits, subject).map(|matched| (subject, matched.bucket));
            awaited.extend(buckets.filter(|(_, bucket)| progress.pending.contains_key(&bucket.limit)));
        }
        awaited
    }

    /// Releases the requests of all pending limits, except those that are `uncharged` and before their deadline.
    pub(crate) fn release(&self, uncharged: &BTreeSet<LimitId>, now: Instant) {
        self.0.send_modify(|Progress { done, pending, .. }| {
            let released = pending.extract_if(.., |limit, deadline| !uncharged.contains(limit) || *deadline <= now);
            done.extend(released.map(|(limit, _)| limit));
        });
    }

    /// Records whether Redis is unavailable, in which case no request waits.
    pub(crate) fn set_redis_down(&self, is_down: bool) {
        self.0.send_modify(|progress| progress.is_redis_down = is_down);
    }
}
