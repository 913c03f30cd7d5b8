//! How much of a budget or of a provider's limit batches may take, and how many rounds a provider's batch API needs.

use std::time::Duration;

use tollgate_limiter::{Algorithm, BucketStatus};

use crate::Charge;

/// The shortest delay before a message checks a provider's limit again. A permit can be released at any time.
pub const ROOM_PAUSE: Duration = Duration::from_millis(50);

/// A message checks a window about this often in each period, because it cannot know when the units expire.
const CHECKS_PER_PERIOD: u64 = 16;

/// Returns the units of a provider's limit that a batch message must leave free: a quarter, or less if it is very large.
/// Live calls that use them displace later messages, so the quarter becomes free again.
pub fn kept_for_live_calls(capacity: u64, cost: u64) -> u64 {
    (capacity / 4).min(capacity.saturating_sub(cost) / 2)
}

/// Estimates how long a batch message must wait until it leaves [room](kept_for_live_calls) in a provider's limit, or
/// returns `None` if it does now. Other messages are about to take `pending` units.
pub fn wait_for_room(algorithm: &Algorithm, status: BucketStatus, pending: u64, cost: u64) -> Option<Duration> {
    let BucketStatus { limit, remaining, reset_after_ns, .. } = status;
    let needed = cost + kept_for_live_calls(limit, cost);
    // A message that needs the whole limit can leave no room, and would never find the limit unused.
    if cost >= limit || needed.saturating_add(pending) <= remaining {
        return None;
    }
    if needed <= remaining || algorithm.is_of_permits() {
        return Some(ROOM_PAUSE);
    }

    let until_full = Duration::from_nanos(reset_after_ns.max(0).unsigned_abs());
    let if_even = until_full.mul_f64((needed - remaining) as f64 / (limit - remaining) as f64);
    let next_check = Duration::from_nanos(algorithm.window_ns().unsigned_abs() / CHECKS_PER_PERIOD);
    Some(if_even.max(next_check).min(until_full).max(ROOM_PAUSE))
}

/// Returns the units that all batches together may hold in a budget, of which `unspent` are free or reserved. The other
/// half stays free for live calls.
pub fn batch_room(unspent: u64) -> u64 {
    unspent / 2
}

/// Returns whether a batch message may reserve `worst_case`, if that leaves `free` of a budget's `unspent` units. A
/// message that is larger than the [`batch_room`] runs alone.
pub fn leaves_room(unspent: u64, free: u64, worst_case: u64) -> bool {
    unspent.saturating_sub(free) <= batch_room(unspent).max(worst_case)
}

/// The range of a message's worst case. Both ends are equal if the message sets `max_tokens`.
#[derive(Clone, Copy, Debug)]
pub struct WorstCaseRange {
    /// With the lowest cap that Tollgate would add.
    pub least: Charge,
    /// Without an added cap.
    pub most: Charge,
}

/// Counts the provider batches that must run one after another, if each may hold `room` of `unit`. It assumes that the
/// responses cost little, so that each round has the same room. Returns `None` if a message exceeds even the `whole`
/// bound, and so cannot run now.
pub fn rounds(messages: &[WorstCaseRange], unit: &str, room: u64, whole: u64) -> Option<u32> {
    if messages.iter().any(|message| message.least.of(unit) > whole) {
        return None;
    }
    let share = room / messages.len().max(1) as u64;
    let (mut rounds, mut left) = (0, None);
    for WorstCaseRange { least, most } in messages {
        let worst_case = share.max(least.of(unit)).min(most.of(unit));
        left = left.and_then(|left: u64| left.checked_sub(worst_case)).or_else(|| {
            rounds += 1;
            Some(room.saturating_sub(worst_case))
        });
    }
    Some(rounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_hold_at_most_half_unless_one_message_is_larger() {
        for (free, worst_case, expected) in [(50, 10, true), (49, 10, false), (20, 80, true), (19, 80, false)] {
            assert_eq!(leaves_room(100, free, worst_case), expected, "{free} {worst_case}");
        }
    }

    #[test]
    fn a_message_waits_until_it_leaves_a_quarter_of_a_providers_limit() {
        let window = Algorithm::SlidingWindow(tollgate_limiter::Quota::new(100, 16_000_000_000).expect("valid"));
        for (remaining, pending, cost, expected_ms) in [
            (35, 0, 10, None),
            (35, 1, 10, Some(50)),
            (34, 0, 10, Some(1_000)),
            (0, 0, 25, Some(4_000)),
            (90, 0, 80, None),
            (99, 0, 500, None),
        ] {
            let status = BucketStatus { limit: 100, remaining, retry_after_ns: 0, reset_after_ns: 8_000_000_000 };
            assert_eq!(wait_for_room(&window, status, pending, cost), expected_ms.map(Duration::from_millis));
        }
    }

    #[test]
    fn a_message_without_a_cap_shrinks_to_its_share_of_a_round() {
        let tokens = |output| Charge { output, ..Charge::default() };
        for (least, most, room, expected) in
            [(10, 10, 1_000, 1), (10, 10, 400, 3), (10, 900, 1_000, 1), (10, 900, 990, 2), (10, 10, 5, 100)]
        {
            let messages = [WorstCaseRange { least: tokens(least), most: tokens(most) }; 100];
            assert_eq!(rounds(&messages, "tokens", room, 10), Some(expected), "{least} to {most} in {room}");
            assert_eq!(rounds(&messages, "tokens", 4, 9), None);
        }
    }
}
