//! Checks that the steps on counters and hashes are linearizable, that each is atomic, and that counters expire on time.
//!
//! The sequence that a step observes is its place among the writes of its group. See [`crate::counting`].

use tollgate_node::AcquireError;

use super::Violation;
use crate::counting::{Counting, GROUPS, Kind, Observed, Snapshot, Step};
use crate::kernel::Ms;
use crate::swarm::MAX_DRIFT;

const KEPT: &str = "an acknowledged write to a counter is kept";
const ONCE: &str = "a write to a counter is applied at most once";
const ORDERED: &str = "a step sees all that was acknowledged before it";
const ATOMIC: &str = "a step is atomic";
const EXPIRY: &str = "a counter lives until it expires";
const AVAILABLE: &str = "a step succeeds while a quorum exists";

/// A step that has succeeded.
#[derive(Clone, Copy, Debug)]
struct Acknowledged<'a> {
    step: &'a Step,
    received: Ms,
    observed: &'a Observed,
}

/// Judges the whole history.
pub(crate) fn judge(counting: &Counting) -> Result<(), Violation> {
    (0..GROUPS).try_for_each(|group| {
        let mut steps: Vec<_> =
            counting.steps.iter().filter(|step| step.group == group).filter_map(acknowledged).collect();
        steps.iter().try_for_each(|step| check_step(counting, step))?;

        // A write precedes the reads that observe it.
        let is_write = |step: &Acknowledged<'_>| matches!(step.step.kind, Kind::Write { .. });
        steps.sort_by_key(|step| (step.observed.after.sequence, !is_write(step), step.observed.after.now_ms));
        check_order(&steps)?;
        steps.windows(2).try_for_each(|pair| check_succession(&pair[0], &pair[1]))
    })
}

/// Checks that there are steps for which `must_succeed` holds, and that each of them has succeeded.
pub(crate) fn all_succeed(counting: &Counting, must_succeed: impl Fn(&Step) -> bool) -> Result<(), Violation> {
    let steps: Vec<_> = counting.steps.iter().filter(|step| must_succeed(step)).collect();
    ensure(!steps.is_empty(), AVAILABLE, || "no step was sent".to_owned())?;
    steps.into_iter().try_for_each(|step| ensure(acknowledged(step).is_some(), AVAILABLE, || describe(step)))
}

fn acknowledged(step: &Step) -> Option<Acknowledged<'_>> {
    let (received, observed) = step.response.as_ref()?;
    Some(Acknowledged { step, received: *received, observed: observed.as_ref().ok()? })
}

fn check_step(counting: &Counting, acknowledged: &Acknowledged<'_>) -> Result<(), Violation> {
    let (step, Observed { before, after, receipts }) = (acknowledged.step, acknowledged.observed);
    ensure([before, after].iter().all(|seen| seen.debit == -seen.credit), ATOMIC, || describe(step))?;
    match &step.kind {
        Kind::Read => Ok(()),
        Kind::Write { .. } => ensure(receipts == &[1], ONCE, || describe(step)),
        Kind::Audit(writes) => check_audit(writes.iter().map(|index| &counting.steps[*index]), acknowledged),
    }
}

/// Checks that the receipts match the responses, and that the counters sum exactly the writes that have a receipt.
fn check_audit<'a>(writes: impl Iterator<Item = &'a Step>, audit: &Acknowledged<'_>) -> Result<(), Violation> {
    let (mut sequence, mut credit) = (0, 0);
    for (write, &receipt) in writes.zip(&audit.observed.receipts) {
        let (least, most) = match &write.response {
            Some((received, Ok(_))) if *received <= audit.step.sent => (1, 1),
            None | Some((_, Ok(_) | Err(AcquireError::OutcomeUnknown))) => (0, 1),
            Some((_, Err(_))) => (0, 0),
        };
        let how = || format!("{} was applied {receipt} times", describe(write));
        ensure(receipt >= least, KEPT, how)?;
        ensure(receipt <= most, ONCE, how)?;
        if let Kind::Write { amount, .. } = write.kind {
            (sequence, credit) = (sequence + receipt, credit + receipt * amount);
        }
    }

    let found = &audit.observed.after;
    let how = || format!("{sequence} writes have moved {credit}, but the audit has found {found:?}");
    ensure((found.sequence, found.credit) == (sequence, credit), ATOMIC, how)
}

/// Checks that no step has a place before one that was acknowledged when it was sent.
fn check_order(steps: &[Acknowledged<'_>]) -> Result<(), Violation> {
    steps.iter().try_for_each(|step| {
        let later = steps.partition_point(|other| other.observed.after.sequence <= step.observed.before.sequence);
        let Some(missed) = steps[later..].iter().find(|other| other.received <= step.step.sent) else { return Ok(()) };
        ensure(false, ORDERED, || format!("{} misses {}", describe(step.step), describe(missed.step)))
    })
}

/// Checks that a step finds what its predecessor has left, unless an unacknowledged write came between them.
fn check_succession(earlier: &Acknowledged<'_>, later: &Acknowledged<'_>) -> Result<(), Violation> {
    let (left, found) = (&earlier.observed.after, &later.observed.before);
    let how = || format!("{} follows {}", describe(later.step), describe(earlier.step));
    ensure(found.sequence >= left.sequence, KEPT, how)?;
    if found.sequence > left.sequence {
        return Ok(());
    }

    let ttl_ms = left.ttl_ms.map(|ttl_ms| ttl_ms - (found.now_ms - left.now_ms));
    let is_expired = ttl_ms.is_some_and(|ttl_ms| ttl_ms < 0);
    let (register, ttl_ms) = if is_expired { (None, None) } else { (left.register.clone(), ttl_ms) };
    ensure(*found == Snapshot { register, ttl_ms, now_ms: found.now_ms, ..*left }, KEPT, how)?;

    // The shard's clock may be late, but it gains only by its machines' drift.
    let passed_ms = later.received.saturating_sub(earlier.step.sent) as i64 + 1;
    ensure(!is_expired || left.ttl_ms <= Some(passed_ms + passed_ms * MAX_DRIFT / 1_000_000), EXPIRY, how)
}

fn describe(step: &Step) -> String {
    let Step { node, sent, kind, response, .. } = step;
    match (kind, acknowledged(step)) {
        (Kind::Audit(_), Some(audit)) => format!("the audit at {sent}, with {:?},", audit.observed.after),
        (Kind::Audit(_), None) => format!("the audit at {sent}, with {response:?},"),
        _ => format!("{kind:?} through node {node} at {sent}, with {response:?},"),
    }
}

fn ensure(holds: bool, promise: &'static str, how: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { promise, how: how() }) }
}
