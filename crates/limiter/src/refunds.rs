//! Tracks how far refunds shift later usage on the time axis, so that units that have refilled are not also refunded.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::gcra::Ticks;
use crate::{Key, Table};

/// Maximum number of refund runs per bucket. Beyond it, the two earliest merge as if the first had both refunds.
/// Receipts between them then get smaller refunds.
const MAX_RUNS: usize = 32;

/// The refund history of one paced limit's buckets, retained while a receipt may depend on it.
///
/// A refund lowers the arrival time, which shifts all later intervals towards now. Their receipts still hold the old
/// ends, so refunding by those ends would return units that have already refilled. For example, with a burst of 10:
/// reserve 5 and 5, refund the first, spend 5 three seconds later, and refund the second. That admits 14 in one second.
///
/// Receipts therefore hold the *nominal* end, as if nothing had been refunded. The actual end is the nominal end minus
/// the refunds of all earlier intervals.
///
/// Each generation of a limit has its own axis and history. The history of an earlier generation never changes.
#[derive(Debug, Default)]
pub(crate) struct Refunds {
    generations: BTreeMap<u32, Table<RefundHistory>>,
}

/// The refund history of one bucket. It never expires while the bucket is in constant use, so refunds accumulate.
/// Refunding a month's burst a few thousand times would overflow 64 bits of nanoseconds.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct RefundHistory {
    /// Refunded intervals, the earliest first.
    runs: Vec<Run>,
    /// The latest nominal end in any receipt.
    until: Ticks,
    /// The slices that clients were granted, if any.
    sliced: Option<SliceBounds>,
}

/// Upper bounds over all client slices of a bucket.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
struct SliceBounds {
    /// The nominal end of the last slice's interval.
    end: Ticks,
    /// The latest instant at which any slice may be used.
    last_use: Ticks,
}

/// A run of adjacent refunded intervals, in nominal time. No outstanding receipt ends inside it.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
struct Run {
    start: Ticks,
    /// The end of the first interval.
    first_end: Ticks,
    end: Ticks,
    back: Ticks,
}

/// One refund to a paced bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refund {
    /// The nominal end of the refunded interval.
    pub(crate) end: Ticks,
    /// The bucket's arrival time before the refund.
    pub(crate) arrival: Ticks,
    /// How far the refund lowers the arrival time.
    pub(crate) back: Ticks,
}

impl Refunds {
    /// Converts the actual end of a newly spent interval to the nominal end for its receipt.
    pub(crate) fn end_in_receipt(&mut self, generation: u32, key: Key, end: Ticks) -> Ticks {
        let history = self.generations.get_mut(&generation).and_then(|buckets| buckets.get_mut(key));
        history.map_or(end, |history| history.extend_to_nominal(end))
    }

    /// Records that the newly spent interval up to `end` is a client slice, usable until `last_use`.
    pub(crate) fn note_slice(&mut self, generation: u32, key: Key, end: Ticks, last_use: Ticks) {
        debug_assert!(end > last_use, "a slice refills only after its last use");
        let history = self.generations.entry(generation).or_default().get_or_insert_with(key, RefundHistory::default);
        let last_use = history.sliced.map_or(last_use, |before| before.last_use.max(last_use));
        history.sliced = Some(SliceBounds { end: history.extend_to_nominal(end), last_use });
    }

    /// Returns the earliest refundable instant of the interval with the nominal end `end`.
    ///
    /// The part before `now` has refilled. A refund also shifts later intervals towards now, and a client slice among
    /// them must not start to refill while it is still usable.
    pub(crate) fn refundable_from(&self, generation: u32, key: Key, end: Ticks, now: Ticks) -> Ticks {
        let sliced = self.generations.get(&generation).and_then(|buckets| buckets.get(key)?.sliced);
        sliced.filter(|sliced| sliced.end > end).map_or(now, |sliced| sliced.last_use.max(now))
    }

    /// Converts a receipt's nominal end to the interval's actual end.
    pub(crate) fn actual_end(&self, generation: u32, key: Key, end: Ticks) -> Ticks {
        let history = self.generations.get(&generation).and_then(|buckets| buckets.get(key));
        end.saturating_sub(history.map_or(0, |history| history.back_before(end)))
    }

    /// Records a refund at `now`.
    pub(crate) fn note(&mut self, generation: u32, key: Key, refund: Refund, now: Ticks) {
        let Refund { end, arrival, back } = refund;
        let buckets = self.generations.entry(generation).or_default();
        let history = buckets.get_or_insert_with(key, RefundHistory::default);
        history.join_refilled(now);

        // The arrival time bounds the ends of all receipts that predate this history.
        history.extend_to_nominal(arrival);
        history.insert(end, back);
    }

    /// Drops a bucket's history after a reset, which voids its earlier receipts.
    pub(crate) fn reset(&mut self, key: Key) {
        self.generations.values_mut().for_each(|buckets| drop(buckets.remove(key)));
    }

    /// Scans about `keys` buckets per generation, and drops those whose latest nominal end satisfies `has_passed`. Also
    /// drops empty generations.
    pub(crate) fn drop_refilled(&mut self, keys: usize, has_passed: impl Fn(u32, Ticks) -> bool) {
        for (generation, buckets) in &mut self.generations {
            buckets.sweep(keys, |_, history| has_passed(*generation, history.until));
        }
        self.generations.retain(|_, buckets| !buckets.is_empty());
    }

    /// All refunds, each with its generation and bucket.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, Key, &RefundHistory)> {
        self.generations
            .iter()
            .flat_map(|(generation, buckets)| buckets.iter().map(move |(key, history)| (*generation, key, history)))
    }

    /// Adopts a bucket's history from an earlier leader.
    pub(crate) fn adopt(&mut self, generation: u32, key: Key, history: RefundHistory) {
        self.generations.entry(generation).or_default().insert(key, history);
    }
}

impl RefundHistory {
    /// Size in a log entry, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let sliced = 1 + self.sliced.map_or(0, |_| size_of::<SliceBounds>());
        size_of::<u64>() + size_of::<Ticks>() + size_of::<Run>() * self.runs.len() + sliced
    }

    /// Converts an actual end to a nominal end, and extends `until` to it.
    fn extend_to_nominal(&mut self, end: Ticks) -> Ticks {
        let nominal = end + self.back();
        debug_assert!(nominal >= end, "nominal end precedes the actual end");
        self.until = self.until.max(nominal);
        nominal
    }

    /// The sum of all refunds.
    fn back(&self) -> Ticks {
        sum(self.runs.iter())
    }

    /// Refunds of intervals that ended before `end`.
    fn back_before(&self, end: Ticks) -> Ticks {
        sum(self.runs.iter().take_while(|run| run.first_end < end))
    }

    /// Merges the first two runs while the second has refilled. This is lossless: earlier intervals cannot be refunded,
    /// and later ones are shifted by both runs.
    fn join_refilled(&mut self, now: Ticks) {
        while matches!(self.runs[..], [first, second, ..] if second.end - first.back <= now) {
            self.join_as_one(0);
        }
    }

    fn insert(&mut self, end: Ticks, back: Ticks) {
        let run = Run { start: end.saturating_sub(back), first_end: end, end, back };
        let is_joined = |runs: &[Run]| {
            let place = runs.partition_point(|other| other.first_end <= end);
            runs[..place].last().is_some_and(|before| before.end == run.start)
                || runs.get(place).is_some_and(|next| run.end == next.start)
        };

        // A run that merges with a neighbour needs no slot. Otherwise free one first, so the vector never exceeds its
        // cap.
        if self.runs.len() == MAX_RUNS && !is_joined(&self.runs) {
            self.join_as_one(0);
        }

        let place = self.runs.partition_point(|other| other.first_end <= end);
        if place > 0 && self.runs[place - 1].end == run.start {
            self.runs[place - 1].absorb(run);
            self.join(place - 1);
        } else if self.runs.get(place).is_some_and(|next| run.end == next.start) {
            let next = std::mem::replace(&mut self.runs[place], run);
            self.runs[place].absorb(next);
        } else {
            self.runs.insert(place, run);
        }

        debug_assert!(self.runs.len() <= MAX_RUNS, "{} runs of refunds", self.runs.len());
    }

    /// Merges the run at `place` with the next one if they are adjacent.
    fn join(&mut self, place: usize) {
        if matches!(self.runs[place..], [run, next, ..] if run.end == next.start) {
            self.join_as_one(place);
        }
    }

    fn join_as_one(&mut self, place: usize) {
        let next = self.runs.remove(place + 1);
        self.runs[place].absorb(next);
    }
}

impl Run {
    /// Merges the following run into this one.
    fn absorb(&mut self, next: Self) {
        debug_assert!(self.back >= 0 && next.back >= 0, "negative refund: {self:?}, {next:?}");
        self.end = self.end.max(next.end);
        self.back += next.back;
    }
}

fn sum<'a>(runs: impl Iterator<Item = &'a Run>) -> Ticks {
    runs.map(|run| run.back).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refund(end: Ticks, arrival: Ticks, back: Ticks) -> Refund {
        Refund { end, arrival, back }
    }

    #[test]
    fn a_refund_shifts_only_later_usage() {
        let (mut refunds, key) = (Refunds::default(), Key::from_bits(1));
        // Intervals that end at 10, 20 and 30; the one in the middle is refunded.
        refunds.note(0, key, refund(20, 30, 10), 0);
        assert_eq!([10, 20, 30].map(|end| refunds.actual_end(0, key, end)), [10, 20, 20]);
        assert_eq!(refunds.end_in_receipt(0, key, 30), 40, "what is spent next");
        refunds.note(0, key, refund(10, 20, 10), 0);
        assert_eq!([10, 30, 40].map(|end| refunds.actual_end(0, key, end)), [10, 10, 20]);
    }

    #[test]
    fn refunds_of_one_generation_move_nothing_of_another() {
        let (mut refunds, key) = (Refunds::default(), Key::from_bits(1));
        refunds.note(1, key, refund(20, 30, 10), 0);
        assert_eq!((refunds.actual_end(0, key, 30), refunds.actual_end(1, key, 30)), (30, 20));
        assert_eq!(refunds.end_in_receipt(2, key, 30), 30);
        refunds.drop_refilled(100, |generation, until| generation == 1 && until <= 30);
        assert_eq!(refunds.actual_end(1, key, 30), 30, "every receipt names an end that has passed");
    }

    #[test]
    fn merged_runs_never_overestimate_an_end() {
        let (mut refunds, key) = (Refunds::default(), Key::from_bits(1));
        for number in 1..=100 {
            refunds.note(0, key, refund(number * 20, 10_000, 10), 0);
        }
        for end in (10..=2_010).step_by(20) {
            let exact = end - 10 * ((end - 1) / 20).min(100);
            assert!(refunds.actual_end(0, key, end) <= exact, "{end}");
        }
        assert_eq!(refunds.end_in_receipt(0, key, 0), 1_000);
    }

    #[test]
    fn any_number_of_adjacent_refunds_is_tracked_exactly() {
        let key = Key::from_bits(1);
        let orders: [&mut dyn Iterator<Item = Ticks>; 3] =
            [&mut (2..=99), &mut (2..=99).rev(), &mut (2..=99).map(|number| 2 + number * 37 % 98)];
        for order in orders {
            let mut refunds = Refunds::default();
            for number in order {
                refunds.note(0, key, refund(number * 10, 1_000, 10), 0);
            }

            assert_eq!(
                [10, 1_000].map(|end| refunds.actual_end(0, key, end)),
                [10, 20],
                "what lies before them, and behind"
            );
        }
    }

    #[test]
    fn a_bucket_allocates_at_most_32_runs() {
        let (mut refunds, key) = (Refunds::default(), Key::from_bits(1));
        for number in 1..=100 {
            refunds.note(0, key, refund(number * 20, 10_000, 10), 0);
            let (_, _, history) = refunds.iter().next().expect("it was noted");
            assert!(history.runs.capacity() <= MAX_RUNS, "capacity for {} runs", history.runs.capacity());
        }
    }

    #[test]
    fn refilled_refunds_merge_and_still_shift_later_usage() {
        let (mut refunds, mut exact, key) = (Refunds::default(), Refunds::default(), Key::from_bits(1));
        for number in 1..=30 {
            // Intervals of ten, of which every second comes back by the time that most before it have refilled.
            refunds.note(0, key, refund(number * 20, 1_000, 10), number * 10 - 30);
            exact.note(0, key, refund(number * 20, 1_000, 10), 0);
        }

        let now = 270;
        for end in (10..=1_000).step_by(10) {
            let (ends, exactly) = (refunds.actual_end(0, key, end), exact.actual_end(0, key, end));
            assert_eq!(ends.max(now), exactly.max(now), "what is named {end}");
        }

        let runs = refunds.iter().map(|(_, _, history)| history.runs.len()).sum::<usize>();
        assert!(runs < 6, "{runs} runs");
    }
}
