//! Gives each requested permit an id, so that it can be released without its response.

use std::sync::atomic::{AtomicU64, Ordering};

use tollgate_limiter::{BucketId, Matched, Receipt};

use crate::leaders::bucket_client::BucketClient;

/// A permit request in flight. If a timeout or disconnect drops it undecided, the permit is released by its claim id.
/// The shard may have committed the permit anyway, and it would otherwise stay taken until it expires.
///
/// Each attempt has its own claim id, and thus its own permit. Undoing a late response therefore cannot release the
/// permit in use.
pub(crate) struct PermitClaim<'a> {
    buckets: &'a BucketClient,
    /// `None` if the request needs no permit.
    bucket: Option<BucketId>,
    /// Lower half of the last attempt's claim id; 0 before the first attempt.
    attempt: AtomicU64,
    is_resolved: bool,
}

impl<'a> PermitClaim<'a> {
    pub(crate) fn new(buckets: &'a BucketClient, matched: &Matched) -> Self {
        let needs_permit = matched.cost > 0 && matched.limit.algorithm.is_of_permits();
        Self { buckets, bucket: needs_permit.then_some(matched.bucket), attempt: AtomicU64::new(0), is_resolved: false }
    }

    /// Starts an attempt and returns its claim id, or 0 if the request needs no permit.
    pub(crate) fn next_attempt(&self) -> u128 {
        if self.bucket.is_none() {
            return 0;
        }
        let attempt = self.buckets.new_hold_id().number | 1 << 63;
        self.attempt.store(attempt, Ordering::Relaxed);
        self.claim_id(attempt)
    }

    /// The permit that the last attempt may have been given.
    pub(crate) fn unconfirmed(&self) -> Option<Receipt> {
        let (bucket, attempt) = (self.bucket?, self.attempt.load(Ordering::Relaxed));
        (attempt != 0).then(|| Receipt::of_claim(bucket, self.claim_id(attempt)))
    }

    /// Records that the last attempt has a decision, or was never sent.
    pub(crate) fn resolve(&mut self) {
        self.is_resolved = true;
    }

    fn claim_id(&self, attempt: u64) -> u128 {
        u128::from(self.buckets.incarnation) << 64 | u128::from(attempt)
    }
}

impl Drop for PermitClaim<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.unconfirmed().filter(|_| !self.is_resolved) {
            self.buckets.release_queue.add(permit);
        }
    }
}
