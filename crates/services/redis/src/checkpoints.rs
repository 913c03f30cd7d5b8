//! Keys that record which requests in Redis a cluster has already counted.
//!
//! Refunds and resets do not remove members from the sorted sets, so a new leader that charged the sets again would undo
//! them. The keys contain the cluster's ID: a cluster that has lost its data finds none, and restores the last minute.

use redis::{Pipeline, RedisResult, Value};
use tollgate_limiter::BucketId;

use crate::schema::{KEY_TTL_S, Subject, set_string};

/// Key of the time since which the cluster mirrors its requests. Later members of nodes are already in its buckets.
pub(crate) fn start_key(cluster: u128) -> String {
    format!("tg:{cluster:x}:since")
}

/// Key of a checkpoint: the time up to which the legacy requests to an endpoint are charged to a bucket.
pub(crate) fn key(cluster: u128, subject: &Subject, bucket: BucketId) -> String {
    format!("tg:{cluster:x}:charged:{subject}:{}", bucket.limit.0)
}

/// Commands that read the keys.
pub(crate) fn read(keys: impl IntoIterator<Item = String>) -> Pipeline {
    let mut commands = Pipeline::new();
    commands.ignore_errors();
    for key in keys {
        commands.cmd("GET").arg(key);
    }
    commands
}

/// Commands that write times, in Unix microseconds.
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
