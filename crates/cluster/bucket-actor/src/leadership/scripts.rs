//! Runs the scripts of a request batch in turns, so that slow ones do not hold the shard's lock for long.
//!
//! # Invariants
//!
//! - A turn starts no further step once its time is over. The other requests of a batch go first.
//! - A step that gets no turn within a request's deadline is rejected without having run. The inbox bounds their number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tollgate_counters::{Call, CounterStep, Script};
use tollgate_peers::shard::reply::Reply;
use tollgate_peers::span::nanos;
use tollgate_shard::{CountFailure, Input, ShardCall, ShardRequest};

use super::Leadership;
use crate::msg::BucketMsg;

/// The length of a turn, in nanoseconds. It fits a few hundred scripts of a rate limiting library.
const TURN_NS: i64 = 2_000_000;

/// The pause between turns, in which other threads get the lock.
const PAUSE: Duration = Duration::from_millis(1);

/// A step with a script that has not run yet.
pub(super) struct ScriptStep {
    step: Arc<CounterStep>,
    reply: Reply,
    /// The monotonic time of its batch, in nanoseconds.
    arrived_ns: i64,
}

impl Leadership {
    /// Takes the steps with scripts out of a batch.
    pub(super) fn take_scripts(&self, calls: &mut Vec<ShardCall<Reply>>) -> VecDeque<ScriptStep> {
        let has_script = |call: &mut ShardCall<Reply>| matches!(&call.request, ShardRequest::Count(step) if first_script(step).is_some());
        let mut arrived_ns = None;
        let script_step = |call: ShardCall<Reply>| {
            let (ShardRequest::Count(step), Some(reply)) = (call.request, call.waiter) else { return None };
            let arrived_ns = *arrived_ns.get_or_insert_with(|| self.args.environment.clock.mono_ns());
            Some(ScriptStep { step, reply, arrived_ns })
        };
        calls.extract_if(.., has_script).filter_map(script_step).collect()
    }

    /// Runs `steps` for one turn, and leaves the rest to later turns.
    pub(super) fn run_scripts(&mut self, mut steps: VecDeque<ScriptStep>) {
        let mut clocks = self.args.environment.clock.read();
        let (end_ns, mut needs_step) = (clocks.mono_ns + TURN_NS, false);
        while let Some(ScriptStep { step, reply, .. }) = steps.pop_front() {
            match self.args.state.read(|state| self.shard.count_directly(state, clocks, &step, reply)) {
                Ok(is_needed) => needs_step |= is_needed,
                Err(reply) => reply.send(CountFailure::Unavailable),
            }
            clocks = self.args.environment.clock.read();
            if clocks.mono_ns >= end_ns {
                self.defer_scripts(std::mem::take(&mut steps), first_script(&step));
            }
        }
        if needs_step {
            self.step(Input::Decided);
        }
    }

    /// Schedules a turn for `steps`. Those with the script that has ended this turn go last, since it is probably slow.
    fn defer_scripts(&mut self, steps: VecDeque<ScriptStep>, last: Option<&Script>) {
        if self.deferred_scripts.is_empty() && !steps.is_empty() {
            self.myself.send_after(PAUSE, || BucketMsg::RunScripts);
        }
        let (same, mut others): (VecDeque<_>, _) = steps.into_iter().partition(|next| first_script(&next.step) == last);
        others.extend(self.deferred_scripts.drain(..).chain(same));
        self.deferred_scripts = others;
    }

    /// Gives the deferred steps a turn, and rejects those that have waited too long.
    pub(super) fn run_deferred_scripts(&mut self) {
        let oldest_ns = self.args.environment.clock.mono_ns() - nanos(self.args.peers.timeouts().deadline());
        let (due, overdue): (VecDeque<_>, _) =
            std::mem::take(&mut self.deferred_scripts).into_iter().partition(|step| step.arrived_ns > oldest_ns);
        reject(overdue);
        self.run_scripts(due);
    }
}

/// Responds to steps that have not run.
pub(super) fn reject(steps: VecDeque<ScriptStep>) {
    steps.into_iter().for_each(|step| step.reply.send(CountFailure::Unavailable));
}

fn first_script(step: &CounterStep) -> Option<&Script> {
    step.calls.iter().find_map(|call| if let Call::Script(call) = call { Some(&call.script) } else { None })
}
