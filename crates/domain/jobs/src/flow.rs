//! A tenant's fair queuing state in a queue: its virtual time and the age of each priority's backlog.

use serde::{Deserialize, Serialize};

use crate::ids::BatchId;
use crate::queue::{HIGHEST_PRIORITY, LOWEST_PRIORITY};

/// A message gains one priority level per this much waiting, which prevents starvation.
const AGEING_MS: i64 = 60_000;

const PRIORITIES: usize = LOWEST_PRIORITY as usize;

/// A batch's entry in a tenant's backlog for one priority.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Line {
    pub(crate) batch: BatchId,
    /// When the batch started waiting, on the group's clock.
    pub(crate) since_ms: i64,
}

/// A tenant's scheduling state in a queue.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Flow {
    /// The virtual finish time of the tenant's last scheduled message.
    pub(crate) served_until: u64,
    /// When the first batch of each priority started waiting.
    pub(crate) since_ms: [Option<i64>; PRIORITIES],
}

impl Flow {
    /// Returns whether the tenant has no ready messages.
    pub(crate) fn is_idle(&self) -> bool {
        self.since_ms.iter().all(Option::is_none)
    }

    /// Returns the aged and original priority of the line to serve next. Ties go to the longest wait.
    pub(crate) fn first(&self, now_ms: i64) -> Option<(u8, u8)> {
        let lines = (HIGHEST_PRIORITY..).zip(&self.since_ms);
        let raised = lines.filter_map(|(priority, since_ms)| {
            let raised_by = now_ms.saturating_sub((*since_ms)?).max(0) / AGEING_MS;
            let raised = priority.saturating_sub(u8::try_from(raised_by).unwrap_or(u8::MAX));
            Some((raised.max(HIGHEST_PRIORITY), *since_ms, priority))
        });
        raised.min().map(|(raised, _, priority)| (raised, priority))
    }
}
