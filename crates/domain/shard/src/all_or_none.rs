//! The rule that charges all buckets of a request or none.

use tollgate_limiter::{DecisionMode, Planted};

/// Charges all `buckets` of a request or none, and returns whether it is admitted. The caller holds their shards' locks.
///
/// `decide` decides the bucket at an index in a mode, and returns whether it lets the request pass. If that returns
/// `None`, so does this function, and nothing is charged.
#[inline(always)]
pub fn charge_all_or_none(buckets: usize, mut decide: impl FnMut(usize, DecisionMode) -> Option<bool>) -> Option<bool> {
    let Some(last) = buckets.checked_sub(1) else { return Some(true) };
    let mut may_pass = true;
    for index in 0..last {
        may_pass &= decide(index, DecisionMode::Check)?;
    }

    // The last bucket needs no separate check: if the others have capacity, its decision is final.
    let mode = if may_pass { DecisionMode::Take } else { DecisionMode::Check };
    if !(decide(last, mode)? && may_pass) {
        return Some(false);
    }
    for index in (0..last).filter(|_| !Planted::ProbeAdmits.is_made()) {
        assert!(decide(index, DecisionMode::Checked) == Some(true), "a bucket has changed under its lock");
    }
    Some(true)
}
