//! Permits of concurrency limits. They commit before they are issued, so every leader knows all outstanding permits.

use serde::{Deserialize, Serialize};

use crate::ShardTime;

/// Uniquely identifies a permit within its shard, by the issuing leadership and a serial number.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct PermitId {
    pub(crate) leadership: u64,
    pub(crate) serial: u64,
}

/// An outstanding permit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Permit {
    pub(crate) id: PermitId,
    /// The id that the caller chose for the permit; 0 for none.
    pub(crate) claim: u128,
    pub(crate) units: u64,
    /// When the permit expires unless it is released.
    pub(crate) expires: ShardTime,
}

/// Returns the units of the permits that have not expired at `now`.
pub(crate) fn outstanding_units(permits: &[Permit], now: ShardTime) -> u64 {
    permits.iter().filter(|permit| permit.expires > now).fold(0, |sum, permit| sum.saturating_add(permit.units))
}

/// Nanoseconds until `units` fit in addition to the outstanding and `pending` units, assuming no releases.
pub(crate) fn wait_ns(permits: &[Permit], capacity: u64, pending: u64, units: u64, now: ShardTime) -> i64 {
    let mut outstanding: Vec<_> = permits.iter().filter(|permit| permit.expires > now).collect();
    outstanding.sort_unstable_by_key(|permit| permit.expires);

    // Expire permits in order until enough units are free.
    let total = outstanding_units(permits, now).saturating_add(pending).saturating_add(units);
    let mut excess = total.saturating_sub(capacity);
    let mut wait_ns = 0;
    for permit in outstanding {
        if excess == 0 {
            break;
        }

        wait_ns = permit.expires.since(now);
        excess = excess.saturating_sub(permit.units);
    }

    debug_assert!(wait_ns >= 0, "outstanding permit expires in the past");
    wait_ns
}

/// Nanoseconds until the last outstanding permit expires.
pub(crate) fn reset_ns(permits: &[Permit], now: ShardTime) -> i64 {
    permits.iter().map(|permit| permit.expires.since(now)).max().unwrap_or(0).max(0)
}
