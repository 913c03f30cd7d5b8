//! The value of a plain counter: a number or a hash of a few numbers, and optionally an expiry.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::Number;

/// Maximum fields of a hash.
pub const MAX_FIELDS: usize = 4;

/// Maximum length of a [`FieldName`].
pub const MAX_FIELD_NAME_BYTES: usize = 64;

/// The name of a hash's field. The usual names take no allocation.
pub type FieldName = SmallVec<u8, 24>;

/// A field of a hash.
pub type Field = (FieldName, Number);

/// The value of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Counter {
    /// The number or the hash.
    pub value: CounterValue,
    /// The last millisecond of the shard's clock in which the counter exists; `None` if it never expires.
    pub expires_ms: Option<i64>,
}

/// What a [`Counter`] holds.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum CounterValue {
    /// One number.
    Number(Number),
    /// From one to [`MAX_FIELDS`] fields with distinct names, in the order of their insertion.
    Hash(Box<[Field]>),
}

/// The Redis database of a counter. Keys are hashes, so `FLUSHDB` could not tell it from them.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Database(pub u8);

/// Selects counters without their names.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CounterFilter {
    /// `None` selects all Redis databases, but not [`Database::HTTP`].
    pub database: Option<Database>,
    /// Selects only the counters that have more than this time left, or no expiry.
    pub outlives_ms: Option<i64>,
}

impl Counter {
    /// Creates a counter that holds one number.
    pub fn new(number: Number, expires_ms: Option<i64>) -> Self {
        Self { value: CounterValue::Number(number), expires_ms }
    }

    /// Returns whether the counter no longer exists at this millisecond of the shard's clock.
    pub fn is_expired(&self, now_ms: i64) -> bool {
        is_expired(self.expires_ms, now_ms)
    }

    /// Returns whether the counter holds a hash.
    pub fn is_hash(&self) -> bool {
        matches!(self.value, CounterValue::Hash(_))
    }

    /// Returns the names of the fields, of which a number has none.
    pub(crate) fn names(&self) -> impl Iterator<Item = &FieldName> {
        let fields = if let CounterValue::Hash(fields) = &self.value { &fields[..] } else { &[] };
        fields.iter().map(|(name, _)| name)
    }
}

impl Database {
    /// Holds the counters of the HTTP API. No Redis client can select it.
    pub const HTTP: Self = Self(u8::MAX);
}

impl CounterFilter {
    pub(crate) fn covers(self, database: Database) -> bool {
        self.database.map_or(database != Database::HTTP, |selected| selected == database)
    }

    pub(crate) fn is_outlived(self, expires_ms: Option<i64>, now_ms: i64) -> bool {
        expires_ms.zip(self.outlives_ms).is_none_or(|(expires_ms, ttl_ms)| expires_ms.saturating_sub(now_ms) > ttl_ms)
    }
}

pub(crate) fn is_expired(expires_ms: Option<i64>, now_ms: i64) -> bool {
    expires_ms.is_some_and(|expires_ms| expires_ms < now_ms)
}
