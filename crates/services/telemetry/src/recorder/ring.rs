//! Stores the newest records within a bound on their size and age.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::record::Record;

/// Maximum age of a record, in seconds.
pub const RETENTION_S: u32 = 900;

/// Maximum size of the records: about 25,000 with two labels and one limit. Overflow drops the oldest.
pub(super) const MAX_BYTES: usize = 6 << 20;

/// Size of a full segment. A decision drops or copies about this much at most.
const SEGMENT_BYTES: usize = 16 << 10;

/// A node's records. A clone shares the segments, so readers scan a snapshot without delaying decisions.
#[derive(Clone, Default)]
pub(super) struct Ring {
    segments: VecDeque<Segment>,
    pub(super) bytes: usize,
    /// Number of records ever added.
    pub(super) added: u64,
    pub(super) extent: Extent,
}

#[derive(Clone, Default)]
struct Segment {
    records: Arc<Vec<Record>>,
    bytes: usize,
    last_us: i64,
}

/// The completeness of a node's recording. Times are Unix microseconds, or 0 for never.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct Extent {
    /// When the recording began. `None` if it is disabled.
    pub(super) started_us: Option<i64>,
    /// Time of the newest record that was dropped.
    pub(super) dropped_us: i64,
    /// When decisions were last skipped.
    pub(super) sampled_us: i64,
}

impl Ring {
    pub(super) fn push(&mut self, mut record: Record) {
        let bytes = record.bytes();
        record.sequence = self.added;
        self.added += 1;
        self.bytes += bytes;

        let mut segment = self.segments.pop_back_if(|last| last.bytes < SEGMENT_BYTES).unwrap_or_default();
        segment.bytes += bytes;
        segment.last_us = record.at_us;
        let records = Arc::make_mut(&mut segment.records);
        records.push(record);
        if segment.bytes >= SEGMENT_BYTES {
            records.shrink_to_fit();
        }
        self.segments.push_back(segment);

        while self.bytes > MAX_BYTES {
            self.drop_oldest();
        }
    }

    /// Frees the segments whose records have all expired.
    pub(super) fn expire(&mut self, now_us: i64) {
        while self.segments.front().is_some_and(|oldest| oldest.last_us < seconds_before(now_us, RETENTION_S)) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let oldest = self.segments.pop_front().expect("the ring is not empty");
        self.bytes -= oldest.bytes;
        self.extent.dropped_us = oldest.last_us;
    }

    /// Iterates over the records after `from_us`, newest first.
    pub(super) fn since(&self, from_us: i64) -> impl Iterator<Item = &Record> {
        let records = self.segments.iter().rev().flat_map(|segment| segment.records.iter().rev());
        records.take_while(move |record| record.at_us > from_us)
    }
}

pub(super) fn seconds_before(at_us: i64, seconds: u32) -> i64 {
    at_us - i64::from(seconds) * 1_000_000
}
