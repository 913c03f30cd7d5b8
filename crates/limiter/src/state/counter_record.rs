//! A plain counter as a log entry carries it.

use serde::{Deserialize, Serialize};

use crate::{Counter, CounterValue, Database, Decimal, Key, Number, TenantId};

/// A counter, its database and its owner.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(from = "StoredRecord", into = "StoredRecord")]
pub(crate) struct CounterRecord {
    pub(crate) counter: Counter,
    pub(crate) database: Database,
    /// The tenant against whose share it counts; `None` unless memory was rationed when it was created.
    pub(crate) owner: Option<TenantId>,
}

/// The new values of the counters that a log entry changes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct CounterWrites(
    /// Sorted by key. `None` deletes a counter.
    pub(crate) Vec<(Key, Option<CounterRecord>)>,
);

/// The value, the expiry and the owner.
#[derive(Deserialize, Serialize)]
struct StoredRecord(StoredValue, Option<i64>, Option<TenantId>);

/// A number in database 0 has a short form, the only one that is written until the cluster version has risen.
#[derive(Deserialize, Serialize)]
enum StoredValue {
    Integer(i64),
    Decimal(Decimal),
    Other(Database, CounterValue),
}

impl From<CounterRecord> for StoredRecord {
    fn from(CounterRecord { counter, database, owner }: CounterRecord) -> Self {
        let value = match (database, counter.value) {
            (Database(0), CounterValue::Number(Number::Integer(integer))) => StoredValue::Integer(integer),
            (Database(0), CounterValue::Number(Number::Decimal(decimal))) => StoredValue::Decimal(decimal),
            (database, value) => StoredValue::Other(database, value),
        };
        Self(value, counter.expires_ms, owner)
    }
}

impl From<StoredRecord> for CounterRecord {
    fn from(StoredRecord(value, expires_ms, owner): StoredRecord) -> Self {
        let (database, value) = match value {
            StoredValue::Integer(integer) => (Database(0), CounterValue::Number(Number::Integer(integer))),
            StoredValue::Decimal(decimal) => (Database(0), CounterValue::Number(Number::Decimal(decimal))),
            StoredValue::Other(database, value) => (database, value),
        };
        Self { counter: Counter { value, expires_ms }, database, owner }
    }
}
