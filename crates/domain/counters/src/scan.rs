//! Counts or deletes the counters in one part of a shard, without their names.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{CounterFilter, CounterScan, Key};

use crate::Reply;

/// A call that is alone in its step, whose one key only selects the shard.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Scan {
    /// Selects the counters.
    pub filter: CounterFilter,
    /// True if the selected counters are deleted, apart from the [doubtful](Scanned::doubtful) ones.
    pub deletes: bool,
    /// The position of the part: 0, or [`Scanned::next`] of the previous one.
    pub position: u64,
}

/// What a [`Scan`] reports.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Scanned {
    /// The number of counters in the filter's databases.
    pub total: u64,
    /// The number of selected counters that are not doubtful.
    pub certain: u64,
    /// The counters that a filter on lifetimes has selected because they have no expiry. A busy client always has some
    /// between its `INCR` and its `EXPIRE`, so the sender must check them again later.
    pub doubtful: Vec<Key>,
    /// The position of the next part; `None` after the last.
    pub next: Option<u64>,
}

impl Scan {
    /// Returns the reply, and the keys to delete.
    pub fn finish(&self, part: &CounterScan) -> (Reply, Vec<Key>) {
        let (mut certain, mut doubtful) = (Vec::new(), Vec::new());
        for (key, expires_ms) in &part.selected {
            if expires_ms.is_none() && self.filter.outlives_ms.is_some() {
                doubtful.extend(key.bits().to_le_bytes());
            } else {
                certain.push(*key);
            }
        }

        let integer = |number: u64| Reply::Integer(number.cast_signed());
        let next = part.next.map_or(Reply::Null, integer);
        let fields = vec![integer(part.total), integer(certain.len() as u64), Reply::Bulk(doubtful.into()), next];
        (Reply::Array(fields), if self.deletes { certain } else { Vec::new() })
    }
}

impl Scanned {
    /// Reads the reply to a scan. Returns `None` for any other reply.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Array(fields) = reply else { return None };
        let [Reply::Integer(total), Reply::Integer(certain), Reply::Bulk(doubtful), next] = fields.as_slice() else {
            return None;
        };
        Some(Self {
            total: total.cast_unsigned(),
            certain: certain.cast_unsigned(),
            doubtful: doubtful.as_chunks().0.iter().map(|bits| Key::from_bits(u128::from_le_bytes(*bits))).collect(),
            next: if let Reply::Integer(next) = next { Some(next.cast_unsigned()) } else { None },
        })
    }
}
