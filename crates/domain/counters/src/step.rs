//! A step: commands and scripts that a shard's leader runs at one instant, and commits together.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Database, Key, TenantId};

use crate::operation::WINDOW_IS_READ_ONLY;
use crate::{Operation, Reply, Scan, ScriptCall, ScriptRunner, Slot, StepClock, Tally, Window};

/// The end of the error for a call that [is new](Call::is_new), until the cluster version has risen.
pub const NEEDS_UPGRADE: &str =
    "needs the new release on every node; finish the upgrade, and check it with `tollgate cluster finalize`";

/// Commands and scripts on keys of one shard.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct CounterStep {
    /// The distinct keys that the calls name. There is at least one.
    pub keys: Vec<StepKey>,
    /// The tenant against whose share of memory new counters count.
    pub tenant: Option<TenantId>,
    /// The database of the keys.
    pub database: Database,
    /// The calls, in order.
    pub calls: Vec<Call>,
}

/// A key of a step.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct StepKey {
    /// Identifies the counter, and selects its shard.
    pub key: Key,
    /// The open `INCREX` window of the same name, if the sender has found one in another shard.
    pub distant_window: Option<Window>,
}

/// A command or a script.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Call {
    /// A command, whose keys are positions among the keys of the step.
    Command(Operation),
    /// A script.
    Script(ScriptCall),
    /// An operation of the HTTP API.
    Tally(Tally),
    /// A part of a scan, which the shard runs itself.
    Scan(Scan),
}

impl Call {
    /// Returns whether a leader of the previous release lacks the call.
    pub fn is_new(&self) -> bool {
        matches!(self, Self::Command(Operation::IncrementByFloat(..) | Operation::Hash(..)) | Self::Scan(_))
    }

    /// Calls `change` with each position of a key, so that the call can move to another step.
    pub fn change_keys(&mut self, change: impl FnMut(&mut u16)) {
        match self {
            Self::Command(operation) => operation.change_keys(change),
            Self::Script(call) => call.keys.iter_mut().map(|(_, position)| position).for_each(change),
            Self::Tally(_) | Self::Scan(_) => {}
        }
    }
}

impl CounterStep {
    /// Runs the calls on `slots`, which holds the value of each key, and returns a reply for each call. Without
    /// `scripts`, a script gets an error.
    ///
    /// A step cannot delete a window of `INCREX`. If a command would, no call runs and each gets `WRONGTYPE`, so that the
    /// sender can reset the window and send the calls again.
    pub fn run(&self, slots: &mut [Slot], clock: StepClock, scripts: Option<&dyn ScriptRunner>) -> Vec<Reply> {
        let is_window = |key| matches!(slots.get(usize::from(key)), Some(Slot::Window(_)));
        let deletes_window = |call: &Call| match call {
            Call::Command(delete @ Operation::Delete(_)) => delete.any_key(is_window),
            Call::Command(_) | Call::Script(_) | Call::Tally(_) | Call::Scan(_) => false,
        };
        if self.calls.iter().any(deletes_window) {
            return vec![Reply::error(WINDOW_IS_READ_ONLY); self.calls.len()];
        }

        let run = |(call, position): (&Call, i64)| match (call, scripts) {
            (Call::Command(operation), _) => operation.apply(slots, clock),
            (Call::Script(call), Some(scripts)) => {
                // The time seeds a script's random numbers, so each call is a nanosecond later.
                scripts.run(call, slots, StepClock { wall_ns: clock.wall_ns.saturating_add(position), ..clock })
            }
            (Call::Script(_), None) => {
                Reply::ScriptFailed("NOPERM scripts are turned off on the leader of the key's shard".to_owned())
            }
            (Call::Tally(tally), _) => tally.apply(&mut slots[0], clock),
            (Call::Scan(_), _) => Reply::error("ERR a scan must be alone in its step"),
        };
        self.calls.iter().zip(0..).map(run).collect()
    }

    /// Returns whether the step changes nothing, so that it can be sent again after an unknown outcome.
    pub fn is_read_only(&self) -> bool {
        self.calls.iter().all(|call| match call {
            Call::Command(operation) => operation.is_read_only(),
            Call::Script(call) => call.is_read_only,
            Call::Tally(tally) => *tally == Tally::Get,
            Call::Scan(scan) => !scan.deletes,
        })
    }
}
