//! Records each bucket's last reset among the settlements, where it outlasts a crash.
//!
//! A successor counts all committed grants as spent, so it can subtract an earlier leader's receipt from them if:
//!
//! - No leader has spent the same refund. A refund is therefore withheld until its settlement record commits.
//! - The bucket was not reset since, which these records tell.
//!
//! A record also frees its bucket from the allowances that were lost before the reset.

use super::resets::FURTHER_MOVES;
use crate::state::longest_count_ns;
use crate::{BucketId, Key, Receipt, Settled, SettlementId, SettlementRecord, ShardTime, State};

/// The longest time for which a receipt stays refundable across a crash: twice the longest reservation
/// that a client can request.
pub(super) const DURABLE_NS: i64 = 2 * 86_400_000_000_000;

/// The reservation id under which each bucket's last reset is recorded. Real ids are random.
const LAST_RESET: u128 = u128::from_be_bytes(*b"the latest reset");

/// When a bucket was last reset, and by which leadership.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct LastReset {
    pub(super) leadership: u64,
    pub(super) at: ShardTime,
}

impl LastReset {
    /// Returns the last reset of the bucket with this key, in whichever table.
    pub(super) fn of_key(state: &State, key: Key) -> Option<Self> {
        state.settlement(SettlementId::new(LAST_RESET, key)).map(Self::from_record)
    }

    /// A record holds the leadership in `actual`. Its lifetime is [`DURABLE_NS`] less `charged`, which is signed.
    fn from_record(SettlementRecord { actual, settled, until, .. }: SettlementRecord) -> Self {
        Self { leadership: actual, at: until.plus(settled.charged.cast_signed() - DURABLE_NS) }
    }

    /// Returns the record of this reset for the bucket with `key`.
    pub(super) fn record(self, key: Key, lifetime_ns: i64) -> (SettlementId, SettlementRecord) {
        let settled = Settled { returned: 0, charged: (DURABLE_NS - lifetime_ns).cast_unsigned() };
        let record =
            SettlementRecord { request: 0, actual: self.leadership, settled, until: self.at.plus(lifetime_ns) };
        (SettlementId::new(LAST_RESET, key), record)
    }
}

/// Returns the key of the record that voids a bucket's receipts. An inline bucket has one for each table that it leaves.
pub(super) fn voiding_key(BucketId { limit, key }: BucketId) -> Key {
    if limit.is_inline() { Key::from_bits(key.bits() ^ u128::from(limit.0)) } else { key }
}

/// Returns whether the committed grants still contain a durable receipt from before a crash.
pub(super) fn has_survived(state: &State, receipt: &Receipt, now: ShardTime) -> bool {
    let Some(granted) = state.limit(receipt.bucket.limit) else { return false };
    let Some(changes) = granted.changes_since(receipt.generation) else { return false };

    // The record of a reset has the lifetime of the algorithm that was in effect then.
    let algorithms = changes.map(|(_, change)| change.from).chain([granted.algorithm]);
    let lifetime_ns = algorithms.map(|algorithm| longest_count_ns(&algorithm)).fold(DURABLE_NS, i64::min);
    let taken = LastReset { leadership: receipt.issuer(), at: receipt.taken };
    let is_unreset = |bucket| LastReset::of_key(state, voiding_key(bucket)).is_none_or(|reset| reset < taken);
    receipt.issuer() < state.leadership()
        && now < receipt.taken.plus(lifetime_ns)
        && is_unreset(receipt.bucket)
        && (!receipt.bucket.limit.is_inline() || is_unreset(FURTHER_MOVES))
}
