//! Counts and deletes counters by their database and lifetime. No node stores their names.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_api::FieldError;
use tollgate_counters::{Call, NEEDS_UPGRADE, Operation, Reply, Scan, Scanned, StepKey};
use tollgate_limiter::{CounterFilter, Database, Key};
use tollgate_node::AcquireError;

use crate::{ApiService, NotDecided};

/// Prefix of the limit name under which the audit log records a bulk deletion.
const AUDITED_START: &str = "counters/";

/// The time in which a client that has created a counter is expected to set its expiry.
const EXPIRY_GRACE: Duration = Duration::from_millis(500);

/// The doubtful counters of a shard are checked once there are this many, and at the end of its scan.
const MAX_DOUBTFUL_KEYS: usize = 131_072;

/// Maximum keys in a step that checks them.
const CHECKED_KEYS: usize = 1_024;

/// What a scan of all shards has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct CounterCensus {
    /// The number of counters in the filter's databases.
    pub total: u64,
    /// The number of selected counters.
    pub selected: u64,
    /// How many of those a filter on lifetimes has selected because they have no expiry.
    pub permanent: u64,
}

impl ApiService {
    /// Counts the counters that a filter selects. The shards scan their parts in turn with other requests, so the result
    /// is not that of one instant.
    ///
    /// # Errors
    /// Fails if a shard has no leader that commits, or the cluster version has not risen.
    pub async fn find_counters(&self, filter: CounterFilter) -> Result<CounterCensus, NotDecided> {
        self.check_scans()?;
        self.scan(Scan { filter, deletes: false, position: 0 }).await
    }

    /// Like [`ApiService::find_counters`], but also deletes them. The audit log records that first, because the caller
    /// may leave in the middle.
    ///
    /// # Errors
    /// If a shard fails, the others still delete their counters.
    pub async fn delete_counters(&self, filter: CounterFilter) -> Result<CounterCensus, NotDecided> {
        self.check_scans()?;
        self.node.buckets().record_reset(&format!("{AUDITED_START}{}", describe(filter)), "", &BTreeMap::new()).await;
        self.scan(Scan { filter, deletes: true, position: 0 }).await
    }

    fn check_scans(&self) -> Result<(), FieldError> {
        if self.node.is_finalized() { Ok(()) } else { Err(FieldError::new("command", NEEDS_UPGRADE)) }
    }

    async fn scan(&self, scan: Scan) -> Result<CounterCensus, NotDecided> {
        let mut census = CounterCensus::default();
        for shard in join_all(self.node.router().shard_keys().map(|key| self.scan_shard(key, scan))).await {
            let CounterCensus { total, selected, permanent } = shard?;
            census.total += total;
            census.selected += selected;
            census.permanent += permanent;
        }
        Ok(census)
    }

    async fn scan_shard(&self, key: Key, scan: Scan) -> Result<CounterCensus, AcquireError> {
        let (mut census, mut doubtful, mut next) = (CounterCensus::default(), Vec::new(), Some(0));
        while let Some(position) = next {
            let replies = self.run_on(&[key], vec![Call::Scan(Scan { position, ..scan })]).await?;
            let part = replies.first().and_then(Scanned::from_reply).ok_or(AcquireError::OutcomeUnknown)?;
            census.total += part.total;
            census.selected += part.certain;
            doubtful.extend(part.doubtful);
            next = part.next;
            if next.is_none() || doubtful.len() >= MAX_DOUBTFUL_KEYS {
                census.permanent += self.count_permanent(&std::mem::take(&mut doubtful), scan.deletes).await?;
            }
        }
        census.selected += census.permanent;
        Ok(census)
    }

    /// Counts those of a shard's keys that still have no expiry after [`EXPIRY_GRACE`], and deletes them if `deletes`.
    async fn count_permanent(&self, keys: &[Key], deletes: bool) -> Result<u64, AcquireError> {
        if !keys.is_empty() {
            sleep(EXPIRY_GRACE).await;
        }
        let check = |key| if deletes { Operation::expire_if_unset(key, 0) } else { Operation::ttl_ms(key) };
        let (if_permanent, mut confirmed) = (Reply::Integer(if deletes { 1 } else { -1 }), 0);
        for keys in keys.chunks(CHECKED_KEYS) {
            let calls = (0..).take(keys.len()).map(check).map(Call::Command).collect();
            confirmed += self.run_on(keys, calls).await?.iter().filter(|reply| **reply == if_permanent).count() as u64;
        }
        Ok(confirmed)
    }

    async fn run_on(&self, keys: &[Key], calls: Vec<Call>) -> Result<Vec<Reply>, AcquireError> {
        let keys = keys.iter().map(|key| StepKey { key: *key, distant_window: None }).collect();
        self.run_unrecorded(keys, calls, Instant::now() + self.node.router().max_count_wait()).await
    }
}

fn describe(CounterFilter { database, outlives_ms }: CounterFilter) -> String {
    let place = match database {
        None => "all databases".to_owned(),
        Some(Database::HTTP) => "HTTP API".to_owned(),
        Some(Database(number)) => format!("database {number}"),
    };
    let lifetime = outlives_ms
        .map(|ms| format!(", outliving {}", tollgate_text::duration(Duration::from_millis(ms.cast_unsigned()))));
    place + &lifetime.unwrap_or_default()
}

/// Returns which counters were deleted together, if an audited reset of `limit` stands for that.
pub fn deleted_counters(limit: &str) -> Option<&str> {
    limit.strip_prefix(AUDITED_START)
}
