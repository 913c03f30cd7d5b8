//! Reads and resets keyed buckets, for commands that name a key without its limit.
//!
//! A key's bucket depends only on the kind of its algorithm. A shard leader serves a read or a reset from whichever
//! limit last charged the bucket, and leaves it there. One constant limit of each kind therefore reaches every key.

use std::sync::LazyLock;

use tokio::time::Instant;
use tollgate_counters::Window;
use tollgate_limiter::{Algorithm, Expiry, Limit, LimitName, MAX_UNITS, Pace, Quota};
use tollgate_node::{AcquireError, InlineLimit, KeyedBucket, Wait};

use crate::{ApiService, KeySpace, NotDecided};

/// The period of the constant limits. Any value works, because they are never charged.
const PERIOD_NS: i64 = 1_000_000_001;

/// The kind of a keyed bucket's algorithm.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyedKind {
    /// A window that starts at the key's own hits.
    Counter,
    /// A token bucket.
    TokenBucket,
}

/// The usage of a keyed bucket that is not full.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyedUsage {
    /// A counter whose window is open.
    Counter {
        /// The units admitted in the window; at least 1.
        count: u64,
        /// Nanoseconds until the window ends; at least 1.
        ttl_ns: i64,
    },
    /// A token bucket. Its remaining units and refill time depend on the limit in a request.
    TokenBucket,
}

impl KeyedKind {
    /// Returns the constant limit through which the buckets of this kind are read and reset.
    pub(crate) fn probe(self) -> &'static InlineLimit {
        static COUNTER: LazyLock<InlineLimit> = LazyLock::new(|| {
            let quota = Quota::new(MAX_UNITS, PERIOD_NS).expect("the quota is valid");
            Limit::new(LimitName::inline(), Algorithm::counter(quota, Expiry::FromFirstHit)).into()
        });
        static TOKEN_BUCKET: LazyLock<InlineLimit> = LazyLock::new(|| {
            let pace = Pace::new(1, PERIOD_NS, 1).expect("the pace is valid");
            Limit::new(LimitName::inline(), Algorithm::TokenBucket(pace)).into()
        });
        match self {
            Self::Counter => &COUNTER,
            Self::TokenBucket => &TOKEN_BUCKET,
        }
    }
}

impl ApiService {
    /// Reads a key's usage from its shard leader, or returns `None` if its bucket is full. This is not a decision, so
    /// it counts neither in the metrics nor toward `inline_limits`.
    ///
    /// # Errors
    /// Fails without a quorum. It waits through an election.
    pub async fn keyed_usage(
        &self,
        space: &KeySpace,
        kind: KeyedKind,
        key: &[u8],
    ) -> Result<Option<KeyedUsage>, NotDecided> {
        let until = Instant::now() + self.node.router().max_count_wait();
        Ok(self.read_usage(space, kind, key, until.into()).await?)
    }

    pub(crate) async fn read_usage(
        &self,
        space: &KeySpace,
        kind: KeyedKind,
        key: &[u8],
        wait: Wait<'_>,
    ) -> Result<Option<KeyedUsage>, AcquireError> {
        self.read_usage_at(kind, space.name_hash(key), wait).await
    }

    /// Returns the `INCREX` window of the name with this hash, if it is open. This takes no commit.
    pub(crate) async fn open_window(&self, name_hash: u128, wait: Wait<'_>) -> Result<Option<Window>, AcquireError> {
        Ok(match self.read_usage_at(KeyedKind::Counter, name_hash, wait).await? {
            Some(KeyedUsage::Counter { count, ttl_ns }) => {
                Some(Window { count, ttl_ms: ttl_ns.cast_unsigned().div_ceil(1_000_000).cast_signed() })
            }
            Some(KeyedUsage::TokenBucket) | None => None,
        })
    }

    async fn read_usage_at(
        &self,
        kind: KeyedKind,
        name_hash: u128,
        wait: Wait<'_>,
    ) -> Result<Option<KeyedUsage>, AcquireError> {
        let matched = KeyedBucket::new(kind.probe(), name_hash, 0).to_matched();
        let Some(status) = self.node.router().peek_until(&matched, wait).await? else { return Ok(None) };

        let usage = match kind {
            KeyedKind::Counter => {
                KeyedUsage::Counter { count: status.limit - status.remaining, ttl_ns: status.reset_after_ns }
            }
            KeyedKind::TokenBucket => KeyedUsage::TokenBucket,
        };
        Ok((status.reset_after_ns > 0).then_some(usage))
    }

    /// Refills a key's bucket. Returns once that is committed, and the reachable nodes have dropped their cached denials.
    ///
    /// # Errors
    /// Fails without a shard leader, or without memory to record the reset. After a timeout, the reset may still commit.
    pub async fn reset_keyed(&self, space: &KeySpace, kind: KeyedKind, key: &[u8]) -> Result<(), NotDecided> {
        let buckets = [space.bucket(kind.probe(), key, 0)];
        self.node.buckets().reset_inline(&space.request(&buckets)).await?;
        Ok(())
    }
}
