//! Runs the commands that a script sends with `redis.call` and `redis.pcall`.

use bytes::Bytes;
use tollgate_counters::{
    COUNTER_COMMANDS, CounterCommand, Operation, ParseError, Reply, Slot, StepClock, WINDOW_IS_READ_ONLY, alternative,
};

/// Maximum bytes of a command's name that an error repeats.
const MAX_SHOWN_BYTES: usize = 64;

/// What the commands of one call can reach.
pub(crate) struct Commands {
    /// The name and position of each declared key.
    pub(crate) keys: Vec<(Bytes, u16)>,
    /// A copy of the step's values, so that an abort can discard the writes.
    pub(crate) slots: Vec<Slot>,
    pub(crate) clock: StepClock,
    pub(crate) is_read_only: bool,
}

impl Commands {
    /// Runs a command, and returns its reply. [`Reply::Unsupported`] and [`Reply::ScriptFailed`] must abort the script,
    /// which might otherwise hide that it needs more than Tollgate offers.
    pub(crate) fn run(&mut self, words: &[&[u8]]) -> Reply {
        let Some((name, arguments)) = words.split_first() else {
            return error("Please specify at least one argument for this redis lib call");
        };
        let Some(command) = CounterCommand::find(name) else { return unknown(name) };
        if !command.takes(arguments.len()) {
            return error("Wrong number of args calling Redis command from script");
        }

        let mut position = |key: &[u8]| {
            let declared = self.keys.iter().find(|(name, _)| name == key).map(|(_, position)| *position);
            declared.ok_or_else(|| {
                let message = "ERR the script accessed a key that is not in KEYS, and changed nothing; pass every key \
                               that it uses after numkeys, and give several keys the same hash tag, such as {user}:a";
                ParseError(Reply::ScriptFailed(message.to_owned()))
            })
        };
        match command.parse(arguments, &mut position) {
            Err(ParseError(reply)) => reply,
            Ok(operation) if self.is_read_only && !operation.is_read_only() => {
                error("Write commands are not allowed from read-only scripts.")
            }
            Ok(operation) => {
                // `TIME` reads the shard's clock, so an absolute expiry that follows it must refer to that clock too.
                if operation == Operation::Time {
                    self.clock.wall_ns = self.clock.now_ns;
                }
                match operation.apply(&mut self.slots, self.clock) {
                    // The key holds a window of `INCREX`, which Redis would have treated as a counter.
                    Reply::Error(message) if message == WINDOW_IS_READ_ONLY => Reply::ScriptFailed(message),
                    reply => reply,
                }
            }
        }
    }
}

#[cold]
pub(crate) fn error(reason: &str) -> Reply {
    Reply::Error(format!("ERR {reason}"))
}

#[cold]
fn unknown(name: &[u8]) -> Reply {
    let command = String::from_utf8_lossy(&name[..name.len().min(MAX_SHOWN_BYTES)]).to_uppercase();
    let supported: Vec<_> = COUNTER_COMMANDS.iter().map(|command| command.name.to_uppercase()).collect();
    let advice = alternative(name).map_or_else(|| format!("scripts support {}", supported.join(", ")), str::to_owned);
    let message = format!("ERR Unknown Redis command called from script: '{command}'; {advice}");
    Reply::Unsupported { command, message }
}
