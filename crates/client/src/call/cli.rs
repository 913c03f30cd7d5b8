//! The calls that only the command line makes.

use reqwest::Method;
use tollgate_api::{
    FullBackupReport, LimitDocument, QueueChange, RedisImportRequest, ReplayRequest, ReviewRequest, SyncRequest,
    WorkerCount,
};

use super::{Call, CallBody, RESTORE_MS, json, present};

/// The time that a node may take to scan millions of counters.
const PRUNING_MS: u64 = 120_000;

impl Call {
    /// Takes up to 20 seconds, and can wait for three other replays.
    pub(crate) fn replay(request: &ReplayRequest, replaces: bool) -> Self {
        let query = present([("replace", replaces.then_some("true"))]);
        Self { query, wait_ms: 90_000, ..Self::post("replay", request) }
    }

    /// Reviews complete definitions, which keep nothing of the stored ones.
    pub(crate) fn review(request: &ReviewRequest) -> Self {
        let query = present([("replace", Some("true"))]);
        Self { query, is_idempotent: true, ..Self::post("limit_review", request) }
    }

    /// Not retried: a retry would report an empty difference.
    pub(crate) fn sync_limits(request: &SyncRequest, replaces: bool) -> Self {
        let query = present([("replace", replaces.then_some("true"))]);
        Self { query, wait_ms: RESTORE_MS, ..Self::post("limit_sync", request) }
    }

    pub(crate) fn put_limit_replacing(limit: &LimitDocument, replaces: bool) -> Self {
        Self { query: present([("replace", replaces.then_some("true"))]), ..Self::put_limit(limit) }
    }

    pub(crate) fn provider(id: &str) -> Self {
        Self::new(Method::GET, ["v1", "providers", id])
    }

    pub(crate) fn patch_provider(id: &str, patch: &serde_json::Value) -> Self {
        Self { body: Some(json(patch)), ..Self::new(Method::PATCH, ["v1", "providers", id]) }
    }

    pub(crate) fn rotate_secrets() -> Self {
        Self::new(Method::POST, ["v1", "secrets", "rotate"])
    }

    pub(crate) fn full_backup() -> Self {
        Self::new(Method::GET, ["v1", "backup", "full"])
    }

    pub(crate) fn report_full_backup(report: &FullBackupReport) -> Self {
        Self { method: Method::POST, body: Some(json(report)), ..Self::full_backup() }
    }

    pub(crate) fn counters() -> Self {
        Self::new(Method::GET, ["v1", "counters"])
    }

    pub(crate) fn counter(query: Vec<(String, String)>) -> Self {
        Self { query, ..Self::new(Method::GET, ["v1", "counter"]) }
    }

    /// Not idempotent: a retry would erase the hits since the first attempt.
    pub(crate) fn delete_counter(query: Vec<(String, String)>) -> Self {
        Self { method: Method::DELETE, is_idempotent: false, ..Self::counter(query) }
    }

    pub(crate) fn prune_counters(request: &tollgate_api::PruneCountersRequest) -> Self {
        let call = Self::new(Method::POST, ["v1", "counters", "prune"]);
        Self { body: Some(json(request)), wait_ms: PRUNING_MS, ..call }
    }

    pub(crate) fn doctor() -> Self {
        Self::new(Method::GET, ["v1", "doctor"])
    }

    /// Reads up to `limit` of the latest audit entries.
    pub(crate) fn audit(limit: u64) -> Self {
        let query = vec![("limit".to_owned(), limit.to_string())];
        Self { query, ..Self::new(Method::GET, ["v1", "audit"]) }
    }

    pub(crate) fn llm_stats() -> Self {
        Self::new(Method::GET, ["v1", "llm", "stats"])
    }

    pub(crate) fn analytics(from_ms: i64) -> Self {
        let query = vec![("from_ms".to_owned(), from_ms.to_string())];
        Self { query, ..Self::new(Method::GET, ["v1", "analytics"]) }
    }

    /// Idempotent: imported usage is not charged again. Takes up to a minute.
    pub(crate) fn import_redis(request: &RedisImportRequest) -> Self {
        let call = Self::new(Method::POST, ["v1", "redis", "import"]);
        Self { body: Some(json(request)), wait_ms: 60_000, ..call }
    }

    pub(crate) fn queues() -> Self {
        Self::new(Method::GET, ["v1", "queues"])
    }

    /// Not idempotent: a retry after a successful attempt finds the name taken.
    pub(crate) fn create_queue(queue: &QueueChange) -> Self {
        Self::post("queues", queue)
    }

    pub(crate) fn queue(name: &str) -> Self {
        Self::new(Method::GET, ["v1", "queues", name])
    }

    pub(crate) fn update_queue(name: &str, change: &QueueChange) -> Self {
        Self { method: Method::PATCH, body: Some(json(change)), ..Self::queue(name) }
    }

    /// `change` is `pause`, `resume`, `drain` or `clear`.
    pub(crate) fn change_queue(name: &str, change: &str) -> Self {
        // A retried `clear` could cancel batches that were submitted in between.
        Self { is_idempotent: change != "clear", ..Self::new(Method::POST, ["v1", "queues", name, change]) }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn delete_queue(name: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "queues", name]) }
    }

    pub(crate) fn workers(queue: &str) -> Self {
        Self::new(Method::GET, ["v1", "queues", queue, "workers"])
    }

    pub(crate) fn scale(queue: &str, count: &WorkerCount) -> Self {
        Self { method: Method::PUT, body: Some(json(count)), ..Self::workers(queue) }
    }

    pub(crate) fn batches() -> Self {
        Self::new(Method::GET, ["v1", "batches"])
    }

    /// Not idempotent: a retry would rerun messages that failed since the first attempt.
    pub(crate) fn retry_batch(id: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::POST, ["v1", "batches", id, "retry_failed"]) }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn delete_batch(id: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "batches", id]) }
    }

    pub(crate) fn drain_process() -> Self {
        Self::new(Method::POST, ["v1", "drain"])
    }

    pub(crate) fn backup() -> Self {
        Self::new(Method::GET, ["v1", "backup"])
    }

    /// Not retried, even after a 503: the first attempt may have issued tokens, which the second would skip.
    pub(crate) fn restore(backup: String, replaces: bool) -> Self {
        Self {
            body: Some(CallBody::Encoded { media_type: "application/json", content: backup.into() }),
            query: vec![("replace".to_owned(), replaces.to_string())],
            wait_ms: RESTORE_MS,
            is_idempotent: false,
            reports_unavailable: true,
            ..Self::new(Method::POST, ["v1", "restore"])
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_restore_may_take_an_hour_and_no_call_longer() {
        for call in [Call::restore(String::new(), false), Call::pipeline(Vec::new(), u64::MAX)] {
            assert_eq!(call.longest_wait(), Duration::from_secs(3_600));
        }
    }
}
