//! Runs the steps with scripts, one [turn](crate::script_turns) at a time.

use std::collections::VecDeque;
use std::time::Duration;

use tollgate_peers::shard::reply::Reply;
use tollgate_peers::span::nanos;
use tollgate_shard::{CountFailure, Input, ShardCall, ShardRequest};

use super::{BucketArgs, Leadership};
use crate::msg::BucketMsg;
use crate::script_turns::{ScriptStep, first_script};

/// The pause between turns, in which other threads get the lock.
const PAUSE: Duration = Duration::from_millis(1);

type Steps = VecDeque<ScriptStep<Reply>>;

impl Leadership {
    /// Takes the steps with scripts out of a batch.
    pub(super) fn take_scripts(&self, calls: &mut Vec<ShardCall<Reply>>) -> Steps {
        let has_script = |call: &mut ShardCall<Reply>| match &call.request {
            ShardRequest::Count(step) => first_script(step).is_some(),
            _ => false,
        };
        let mut arrived_ns = None;
        let script_step = |call: ShardCall<Reply>| {
            let (ShardRequest::Count(step), Some(waiter)) = (call.request, call.waiter) else { return None };
            let arrived_ns = *arrived_ns.get_or_insert_with(|| self.args.environment.clock.mono_ns());
            Some(ScriptStep { step, waiter, arrived_ns })
        };
        calls.extract_if(.., has_script).filter_map(script_step).collect()
    }

    /// Runs `steps` for one turn, and leaves the rest to later turns.
    pub(super) fn run_scripts(&mut self, steps: Steps) {
        let BucketArgs { environment, state, .. } = &self.args;
        let (mut clocks, mut needs_step) = (environment.clock.read(), false);
        let needs_turn = self.script_turns.run(steps, clocks.mono_ns, |step, reply| {
            match state.read(|state| self.shard.count_directly(state, clocks, step, reply)) {
                Ok(is_needed) => needs_step |= is_needed,
                Err(reply) => reply.send(CountFailure::Unavailable),
            }
            clocks = environment.clock.read();
            clocks.mono_ns
        });

        if needs_turn {
            self.myself.send_after(PAUSE, || BucketMsg::RunScripts);
        }
        if needs_step {
            self.step(Input::Decided);
        }
    }

    /// Gives the deferred steps a turn. Those that have waited for a request's deadline go back to their routers.
    pub(super) fn run_deferred_scripts(&mut self) {
        let due =
            self.reject_scripts(self.args.environment.clock.mono_ns() - nanos(self.args.peers.timeouts().deadline()));
        self.run_scripts(due);
    }

    /// Rejects the deferred steps that arrived by this monotonic time, and returns the others.
    pub(super) fn reject_scripts(&mut self, overdue_ns: i64) -> Steps {
        let (due, overdue) = self.script_turns.take(overdue_ns);
        overdue.into_iter().for_each(|step| step.waiter.send(CountFailure::Unavailable));
        due
    }
}
