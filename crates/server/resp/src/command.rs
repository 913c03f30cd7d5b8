//! The table of supported commands.

use crate::arguments::shown;
use crate::error::CommandError;
use crate::frames::Words;
use crate::keys::KeyCommand;

/// A supported command. [`COMMANDS`] describes each.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Command {
    Increx,
    CellThrottle,
    Throttle,
    Acquire,
    Peek,
    Reserve,
    Settle,
    Key(KeyCommand),
    Ping,
    Echo,
    Quit,
    Hello,
    Auth,
    Client,
    Select,
    Multi,
    Exec,
    Discard,
    Describe,
    Config,
    Info,
}

/// A command as `COMMAND` reports it.
pub(crate) struct CommandSpec {
    pub(crate) command: Command,
    pub(crate) name: &'static str,
    /// The number of words, including the name. A negative number is a minimum.
    pub(crate) arity: i64,
    pub(crate) summary: &'static str,
}

const fn spec(command: Command, name: &'static str, arity: i64, summary: &'static str) -> CommandSpec {
    CommandSpec { command, name, arity, summary }
}

/// All commands, the most frequent first.
pub(crate) static COMMANDS: [CommandSpec; 26] = [
    spec(Command::Increx, "increx", -2, "Increments a window counter up to a bound."),
    spec(Command::CellThrottle, "cl.throttle", -1, "Charges a token bucket, as redis-cell does."),
    spec(Command::Throttle, "throttle", -5, "Charges a token bucket, as throttlecrab does."),
    spec(Command::Acquire, "tg.acquire", -2, "Charges all matching limits, or none."),
    spec(Command::Peek, "tg.peek", -2, "Reads the matching limits without charging them."),
    spec(Command::Reserve, "tg.reserve", -2, "Reserves an estimated cost."),
    spec(Command::Settle, "tg.settle", -3, "Settles a reservation with the actual cost."),
    spec(Command::Key(KeyCommand::Get), "get", 2, "Returns the value of a counter."),
    spec(Command::Key(KeyCommand::Ttl), "ttl", 2, "Returns the seconds until a counter's window ends."),
    spec(Command::Key(KeyCommand::Pttl), "pttl", 2, "Returns the milliseconds until a counter's window ends."),
    spec(Command::Key(KeyCommand::Exists), "exists", -2, "Counts the keys that have usage."),
    spec(Command::Key(KeyCommand::Delete), "del", -2, "Resets the counters and token buckets of keys."),
    spec(Command::Key(KeyCommand::Delete), "unlink", -2, "Resets keys, as DEL does."),
    spec(Command::Ping, "ping", -1, "Tests the connection."),
    spec(Command::Echo, "echo", 2, "Returns its argument."),
    spec(Command::Quit, "quit", -1, "Closes the connection."),
    spec(Command::Hello, "hello", -1, "Selects the protocol version."),
    spec(Command::Auth, "auth", -2, "Authenticates with an API token."),
    spec(Command::Client, "client", -2, "Names or identifies the connection."),
    spec(Command::Select, "select", 2, "Selects a key space."),
    spec(Command::Multi, "multi", 1, "Starts queuing commands."),
    spec(Command::Exec, "exec", 1, "Runs the queued commands in order, without isolation."),
    spec(Command::Discard, "discard", 1, "Discards the queued commands."),
    spec(Command::Describe, "command", -1, "Describes the supported commands."),
    spec(Command::Config, "config", -2, "Returns the settings that Redis tools expect."),
    spec(Command::Info, "info", -1, "Returns information about the server."),
];

/// The commands that load or run Lua code.
const SCRIPT_COMMANDS: [&str; 8] =
    ["eval", "evalsha", "eval_ro", "evalsha_ro", "script", "fcall", "fcall_ro", "function"];

impl CommandSpec {
    #[inline]
    pub(crate) fn find(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

impl Command {
    /// Takes the name from a frame, and checks the number of arguments.
    #[inline]
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self, CommandError> {
        let (count, name) = (words.len() as i64, words.next().unwrap_or_default());
        let spec = CommandSpec::find(name).ok_or_else(|| unknown_command(name))?;
        let fits = if spec.arity < 0 { count >= -spec.arity } else { count == spec.arity };
        if fits { Ok(spec.command) } else { Err(CommandError::arity(spec.name)) }
    }
}

/// A script does not get `NOSCRIPT`, to which clients respond by sending its source.
#[cold]
fn unknown_command(name: &[u8]) -> CommandError {
    let advice = if SCRIPT_COMMANDS.iter().any(|script| script.as_bytes().eq_ignore_ascii_case(name)) {
        "Tollgate runs no scripts, so rate limit libraries that send them do not work, and may silently count in each \
         process instead; send INCREX or CL.THROTTLE"
    } else {
        "Tollgate supports CL.THROTTLE, THROTTLE, INCREX and TG.*; see COMMAND DOCS"
    };
    CommandError::invalid(format!("unknown command '{}': {advice}", shown(name)))
}
