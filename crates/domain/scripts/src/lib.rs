//! Runs the Lua scripts of rate limit libraries on counters.
//!
//! Each thread has one Luau machine. A script sees only the frozen library of `library.luau`, which imitates the Lua 5.1
//! of Redis.
//!
//! # Invariants
//!
//! - No value survives a call, and only source text is loaded.
//! - A script that exceeds one of the [`bounds`], or needs something that Tollgate lacks, is *aborted*: it cannot catch
//!   the error, and its writes are discarded. After any other error they stay, as in Redis.

#![deny(missing_docs)]

pub mod bounds;
mod cache;
mod commands;
mod digest;
mod machine;
mod numbers;
mod program;
mod values;
mod watchdog;

#[cfg(test)]
mod tests;

use std::cell::RefCell;

use tollgate_counters::{Reply, ScriptCall, ScriptRunner, Slot, StepClock};

pub use cache::{Change, Page, ScriptCache};
pub use digest::Digest;
pub use program::{CompileError, check};

use crate::machine::Machine;

thread_local! {
    /// Created by the thread's first script.
    static MACHINE: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// Runs scripts on the calling thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interpreter;

impl ScriptRunner for Interpreter {
    fn run(&self, call: &ScriptCall, slots: &mut [Slot], clock: StepClock) -> Reply {
        let reply = MACHINE.with_borrow_mut(|machine| match machine {
            Some(machine) => machine.run(call, slots, clock),
            None => machine.insert(Machine::new()?).run(call, slots, clock),
        });
        reply.unwrap_or_else(|error| Reply::ScriptFailed(format!("ERR the interpreter failed: {error}")))
    }
}
