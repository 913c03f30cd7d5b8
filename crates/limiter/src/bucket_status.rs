//! The bucket status that a decision reports.

use serde::{Deserialize, Serialize};

/// The capacity, remaining units and wait times of a bucket.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BucketStatus {
    /// Capacity of the bucket, in units.
    pub limit: u64,
    /// Units left.
    pub remaining: u64,
    /// Nanoseconds until a retry would be admitted if no other request arrives. It is 0 for an admitted request and
    /// [`BucketStatus::NEVER`] for a ban. For a request of cost 0, it is the wait for one unit.
    pub retry_after_ns: i64,
    /// Nanoseconds until the bucket is full if no other request arrives.
    pub reset_after_ns: i64,
}

impl BucketStatus {
    /// An infinite wait.
    pub const NEVER: i64 = i64::MAX;
}
