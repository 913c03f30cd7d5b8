//! Divides the scripts of request batches into turns, so that slow ones do not hold a shard's lock for long.
//!
//! # Invariants
//!
//! - A turn runs at least one step, and starts no further one once its time is over.
//! - Every step either runs once or is returned without having run. The shard's inbox bounds their number.

use std::collections::VecDeque;
use std::sync::Arc;

use tollgate_counters::{Call, CounterStep, Script};

/// The length of a turn, in nanoseconds. It fits a few hundred scripts of a rate limiting library.
const TURN_NS: i64 = 2_000_000;

/// A step with a script that has not run yet.
pub(crate) struct ScriptStep<W> {
    pub(crate) step: Arc<CounterStep>,
    pub(crate) waiter: W,
    /// The monotonic time of its batch, in nanoseconds.
    pub(crate) arrived_ns: i64,
}

/// The steps that earlier turns have left.
pub(crate) struct ScriptTurns<W> {
    deferred: VecDeque<ScriptStep<W>>,
}

impl<W> ScriptTurns<W> {
    pub(crate) fn new() -> Self {
        Self { deferred: VecDeque::new() }
    }

    /// Runs `steps` for one turn from `start_ns`, and defers the rest. `run` returns the time after a step.
    ///
    /// Returns `true` if these are the first deferred steps, so that the next turn must be scheduled.
    pub(crate) fn run(
        &mut self,
        mut steps: VecDeque<ScriptStep<W>>,
        start_ns: i64,
        mut run: impl FnMut(&CounterStep, W) -> i64,
    ) -> bool {
        while let Some(ScriptStep { step, waiter, .. }) = steps.pop_front() {
            if run(&step, waiter) - start_ns < TURN_NS {
                continue;
            }

            // The script that has ended the turn is probably slow, so its other calls go last.
            let is_first = self.deferred.is_empty() && !steps.is_empty();
            let is_same = |next: &ScriptStep<W>| first_script(&next.step) == first_script(&step);
            let (same, others): (VecDeque<_>, _) = steps.into_iter().partition(is_same);
            self.deferred = others.into_iter().chain(self.deferred.drain(..)).chain(same).collect();
            return is_first;
        }
        false
    }

    /// Takes the deferred steps: first those for the next turn, and then those that arrived by `overdue_ns`.
    pub(crate) fn take(&mut self, overdue_ns: i64) -> (VecDeque<ScriptStep<W>>, VecDeque<ScriptStep<W>>) {
        std::mem::take(&mut self.deferred).into_iter().partition(|step| step.arrived_ns > overdue_ns)
    }
}

/// Returns `None` if the step has only commands.
pub(crate) fn first_script(step: &CounterStep) -> Option<&Script> {
    step.calls.iter().find_map(|call| if let Call::Script(call) = call { Some(&call.script) } else { None })
}

#[cfg(test)]
mod tests {
    use tollgate_counters::ScriptCall;

    use super::*;

    /// One step for each letter, whose script is that letter in either case.
    fn batch(letters: &str, arrived_ns: i64) -> VecDeque<ScriptStep<char>> {
        let step = |letter: char| {
            let script = Script { source: letter.to_lowercase().to_string().into() };
            let call = ScriptCall { script, keys: Vec::new(), arguments: Vec::new(), is_read_only: false };
            let step = CounterStep {
                keys: Vec::new(),
                tenant: None,
                database: Default::default(),
                calls: vec![Call::Script(call)],
            };
            ScriptStep { step: Arc::new(step), waiter: letter, arrived_ns }
        };
        letters.chars().map(step).collect()
    }

    /// Returns the steps that ran, and whether a turn must be scheduled. The script `s` takes a whole turn.
    fn turn(turns: &mut ScriptTurns<char>, steps: VecDeque<ScriptStep<char>>) -> (String, bool) {
        let (mut ran, mut now_ns) = (String::new(), 0);
        let is_due = turns.run(steps, now_ns, |_, letter| {
            ran.push(letter);
            now_ns += if letter.eq_ignore_ascii_case(&'s') { TURN_NS } else { TURN_NS / 100 };
            now_ns
        });
        (ran, is_due)
    }

    #[test]
    fn a_slow_script_ends_its_turn_and_other_scripts_overtake_its_further_calls() {
        let mut turns = ScriptTurns::new();
        assert_eq!(turn(&mut turns, batch("asSsb", 0)), ("as".to_owned(), true));
        assert_eq!(turn(&mut turns, batch("c", 0)), ("c".to_owned(), false));
        assert_eq!(turn(&mut turns, batch("ssd", 0)), ("s".to_owned(), false), "a turn is scheduled already");
        for expected in [("dbS", true), ("s", true), ("s", false), ("", false)] {
            let (due, _) = turns.take(-1);
            assert_eq!(turn(&mut turns, due), (expected.0.to_owned(), expected.1));
        }
    }

    #[test]
    fn many_fast_scripts_take_several_turns_and_overdue_ones_do_not_run() {
        let mut turns = ScriptTurns::new();
        assert_eq!(turn(&mut turns, batch(&"a".repeat(130), 1)).0.len(), 100);
        assert_eq!(turn(&mut turns, batch(&"b".repeat(105), 2)).0.len(), 100);
        let (due, overdue) = turns.take(1);
        assert_eq!((turn(&mut turns, due), overdue.len()), (("bbbbb".to_owned(), false), 30));
    }
}
