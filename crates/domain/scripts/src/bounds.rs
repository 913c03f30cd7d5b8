//! What one script may use. It runs under its shard's lock, so these bounds are far below those of Redis.

use std::time::Duration;

use tollgate_counters::Reply;

/// Maximum size of a script, which bounds the time to compile it. Rate limit libraries stay below 4 KiB.
pub const MAX_SOURCE_BYTES: usize = 16 << 10;

/// Maximum steps: calls, returns, iterations of loops and attempts to match a pattern. They also bound the depth of
/// recursion. The script of a rate limit library takes fewer than 200.
pub const MAX_STEPS: u32 = 5_000;

/// Maximum processor time. Only a script with unusually expensive steps reaches it before [`MAX_STEPS`].
pub const MAX_PROCESSOR_TIME: Duration = Duration::from_millis(3);

/// After a script has run out of steps or time, its calls with the same first key are on probation for this long, so
/// that a flood of them costs little.
pub const PROBATION: Duration = Duration::from_secs(1);

/// Divides the steps and the time of a script on probation. They still suffice for calls that do not loop.
pub const PROBATION_DIVISOR: u32 = 20;

/// Maximum memory that a call may allocate beyond its keys and arguments.
pub const MAX_MEMORY_BYTES: usize = 1 << 20;

/// Maximum product of a script's operators and the length of a string. An operator may read a whole string, and Luau
/// cannot be interrupted between two operators.
pub const MAX_OPERAND_BYTES: usize = 2 << 20;

/// Maximum number of keys, of other arguments, and of the results of `unpack`.
pub const MAX_VALUES: usize = 1_024;

/// Maximum size of a reply, which is stored until its step commits. Each value counts [`VALUE_BYTES`] and its text.
pub const MAX_REPLY_BYTES: usize = 64 << 10;

/// Approximate memory of a value in a reply.
pub const VALUE_BYTES: usize = 32;

/// Maximum nesting of a reply, which is converted and encoded recursively.
pub const MAX_REPLY_DEPTH: usize = 16;

/// The reply to a script that has exceeded a bound, such as `5000 steps`.
#[cold]
pub(crate) fn exceeded(bound: &str) -> Reply {
    Reply::ScriptFailed(format!("ERR the script exceeded its limit of {bound}, and changed nothing"))
}
