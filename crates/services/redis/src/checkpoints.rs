//! Keys that record which requests in Redis a cluster has already counted.
//!
//! Refunds and resets do not remove members from the sorted sets, so a new leader that charged the sets again would undo
//! them. The keys contain the cluster's public ID: a cluster that has lost its data finds none, and restores the last minute.

use redis::{Pipeline, RedisResult, Value};
use tollgate_limiter::{BucketId, Key};

use crate::schema::{KEY_TTL_S, Subject, set_string};

/// Returns the key of the mirroring start time. Members that nodes wrote after that time are already charged.
pub(crate) fn start_key(cluster: u128) -> String {
    format!("tg:{cluster:x}:since")
}

/// Key of a checkpoint: the time up to which the legacy requests to an endpoint are charged to a bucket.
pub(crate) fn key(cluster: u128, subject: &Subject, bucket: BucketId) -> String {
    format!("tg:{cluster:x}:charged:{subject}:{}", bucket.limit.0)
}

/// Key of the record of the legacy requests that are charged to the bucket of an inline limit.
pub(crate) fn inline_key(cluster: u128, subject: &Subject, bucket: Key) -> String {
    format!("tg:{cluster:x}:inline:{subject}:{:x}", bucket.bits())
}

/// Builds the commands that read `keys`.
pub(crate) fn read(keys: impl IntoIterator<Item = String>) -> Pipeline {
    let mut commands = Pipeline::new();
    commands.ignore_errors();
    for key in keys {
        commands.cmd("GET").arg(key);
    }
    commands
}

/// Builds the commands that write timestamps, in Unix microseconds.
pub(crate) fn write(times: impl IntoIterator<Item = (String, i64)>) -> Pipeline {
    let mut commands = Pipeline::new();
    commands.ignore_errors();
    for (key, at_us) in times {
        commands.add_command(set_string(&key, at_us, KEY_TTL_S));
    }
    commands
}

/// The time in a response, or `None` if the key is absent or unreadable.
pub(crate) fn time_us(response: &RedisResult<Value>) -> Option<i64> {
    redis::from_redis_value_ref(response.as_ref().ok()?).ok()
}
