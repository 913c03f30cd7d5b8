//! Checks that queued requests are admitted in order and get a response within their maximum wait, during fault-free
//! periods.

use super::Violation;
use super::charges::{Bucket, CALM, Leaders};
use crate::history::{Ask, History, Operation};
use crate::kernel::Ms;
use crate::scenario::LENGTH;

/// Time for a request to reach its bucket, or for an answer to come back.
const ON_ITS_WAY: Ms = 5;

/// Time beyond its maximum wait in which a request is answered: its grant may have to commit.
const ANSWERED_WITHIN: Ms = 25;

/// Of each bucket, the first request that was overtaken or kept waiting.
pub(super) fn judge(
    history: &History,
    buckets: &[Bucket<'_>],
    leaders: &Leaders,
    stays: impl Fn(&Operation) -> bool,
) -> Vec<Violation> {
    let calm_from = leaders.last_change(LENGTH).map_or(CALM, |change| CALM.max(change + 500));
    let judge_bucket = |bucket: &Bucket<'_>| {
        // A call of several is answered when the last of them is.
        let is_judged = |(index, operation): &(usize, &Operation)| {
            operation.sent >= calm_from
                && max_wait(operation) > 0
                && history.of_call(*index).is_empty()
                && stays(operation)
        };
        let waiting: Vec<_> = bucket.operations.iter().copied().filter(is_judged).collect();
        let how = waiting.iter().find_map(|(index, operation)| {
            let answered = operation.answered.as_ref().map_or(LENGTH, |(received, _)| *received);
            if answered > operation.sent + max_wait(operation) + ANSWERED_WITHIN {
                return Some(format!("#{index}, sent at {}, waited until {answered}", operation.sent));
            }
            let (later, _) = waiting.iter().find(|(_, other)| overtakes(other, operation))?;
            Some(format!("#{later} passed before #{index}"))
        })?;
        Some(Violation { promise: "queues keep order and patience", how })
    };
    buckets.iter().filter_map(judge_bucket).collect()
}

fn max_wait(operation: &Operation) -> Ms {
    if let Ask::Acquire { max_wait, cost: 1.., .. } = operation.ask { max_wait } else { 0 }
}

fn overtakes(later: &Operation, earlier: &Operation) -> bool {
    let passed = |operation: &Operation| operation.verdict().filter(|(_, told)| told.allowed).map(|(at, _)| at);
    later.sent > earlier.sent + ON_ITS_WAY
        && passed(later).zip(passed(earlier)).is_some_and(|(later, earlier)| later + ON_ITS_WAY < earlier)
}
