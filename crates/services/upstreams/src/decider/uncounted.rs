//! Defers counting a lane's batch until it is reported, or until no report is expected.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::lane::{BatchId, REPORT_WITHIN};
use crate::request::CallReport;
use crate::table::LaneTable;

/// Time after which a batch is counted by its grant, in a lane without earlier reports and in a lane with them.
const WAITS_MS: [i64; 2] = [5_000, REPORT_WITHIN.as_millis() as i64];

/// Maximum number of uncounted batches. Beyond it, the one with the earliest deadline is counted by its grant.
const MAX_UNCOUNTED: usize = 16_384;

/// A batch's deadline in Unix milliseconds, its lane instance and its number.
type Key = (i64, u64, u64);

/// Granted batches without a report, each with its number of denied items.
#[derive(Default)]
pub(super) struct Uncounted(Mutex<BTreeMap<Key, (BatchId, usize)>>);

impl Uncounted {
    pub(super) fn granted(&self, table: &LaneTable, id: &BatchId, denied: usize) {
        let has_reports = table.with(&id.lane, |lane, _| lane.calls > 0);
        self.0.lock().insert(key(id, WAITS_MS[usize::from(has_reports)]), (id.clone(), denied));
        self.count_overdue(table);
    }

    /// Counts a reported call as a batch. A batch's denied items count against its first call.
    pub(super) fn reported(&self, table: &LaneTable, id: &BatchId, report: &CallReport) {
        let batch = WAITS_MS.iter().find_map(|wait_ms| self.0.lock().remove(&key(id, *wait_ms)));
        let items = report.items() as usize + batch.map_or(0, |(_, denied)| denied);
        if !report.is_isolating && items > 0 {
            table.with(&id.lane, |lane, _| lane.count(report.succeeded as usize, items));
        }
    }

    /// Counts the batches that are past their deadline by their grants.
    pub(super) fn count_overdue(&self, table: &LaneTable) {
        while let Some((id, denied)) = self.pop_overdue(table.wall_ms()) {
            if table.has(&id.lane) {
                table.with(&id.lane, |lane, _| lane.count(id.items as usize, id.items as usize + denied));
            }
        }
    }

    fn pop_overdue(&self, now_ms: i64) -> Option<(BatchId, usize)> {
        let mut batches = self.0.lock();
        let is_full = batches.len() > MAX_UNCOUNTED;
        batches.first_entry().filter(|first| is_full || first.key().0 <= now_ms).map(|first| first.remove())
    }
}

fn key(id: &BatchId, wait_ms: i64) -> Key {
    (id.granted_ms.saturating_add(wait_ms), id.instance, id.number)
}
