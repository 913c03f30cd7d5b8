//! A call of a script, and the interface to its interpreter.

use std::fmt::Debug;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Reply, Slot, StepClock};

/// The source of a script. Each call carries it, so a shard's leader needs no cache.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Script {
    /// The Lua code.
    pub source: Bytes,
}

/// A script with its `KEYS` and `ARGV`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ScriptCall {
    /// The script.
    pub script: Script,
    /// The name of each declared key, and its position among the keys of the step.
    pub keys: Vec<(Bytes, u16)>,
    /// The other arguments.
    pub arguments: Vec<Bytes>,
    /// True if the script must not write, as with `EVAL_RO`.
    pub is_read_only: bool,
}

/// An interpreter. It is a trait so that crates that embed a shard need no C++ compiler.
pub trait ScriptRunner: Debug + Send + Sync {
    /// Runs a script on the values of the step's keys. The result depends only on the arguments, unless
    /// the script takes too long.
    fn run(&self, call: &ScriptCall, slots: &mut [Slot], clock: StepClock) -> Reply;
}
