//! The table of supported commands.

use tollgate_counters::{COUNTER_COMMANDS, CounterCommand, alternative};

use crate::arguments::shown;
use crate::error::CommandError;
use crate::frames::Words;

/// A supported command. [`CommandSpec::all`] describes each.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Command {
    Increx,
    CellThrottle,
    Throttle,
    Acquire,
    Peek,
    Reserve,
    Settle,
    Counter(&'static CounterCommand),
    /// `EVAL` and its forms.
    Eval {
        is_by_hash: bool,
        is_read_only: bool,
    },
    Script,
    FlushDatabase,
    FlushAll,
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
    Role,
    Sentinel,
    Subscribe {
        is_pattern: bool,
    },
    Unsubscribe {
        is_pattern: bool,
    },
}

/// A command as `COMMAND` reports it.
#[derive(Clone, Copy)]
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

/// The commands other than [`COUNTER_COMMANDS`], the most frequent first.
static COMMANDS: [CommandSpec; 33] = [
    spec(Command::Increx, "increx", -2, "Increments a window counter up to a bound."),
    spec(Command::CellThrottle, "cl.throttle", -1, "Charges a token bucket, as redis-cell does."),
    spec(Command::Throttle, "throttle", -5, "Charges a token bucket, as throttlecrab does."),
    spec(Command::Acquire, "tg.acquire", -2, "Charges all matching limits, or none."),
    spec(Command::Peek, "tg.peek", -2, "Reads the matching limits without charging them."),
    spec(Command::Reserve, "tg.reserve", -2, "Reserves an estimated cost."),
    spec(Command::Settle, "tg.settle", -3, "Settles a reservation with the actual cost."),
    spec(Command::Eval { is_by_hash: true, is_read_only: false }, "evalsha", -3, "Runs a loaded script."),
    spec(Command::Eval { is_by_hash: false, is_read_only: false }, "eval", -3, "Runs a script on counters."),
    spec(Command::Eval { is_by_hash: true, is_read_only: true }, "evalsha_ro", -3, "Runs a loaded script that reads."),
    spec(Command::Eval { is_by_hash: false, is_read_only: true }, "eval_ro", -3, "Runs a script that reads."),
    spec(Command::Script, "script", -2, "Loads or finds scripts."),
    spec(Command::FlushDatabase, "flushdb", -1, "Deletes all counters of the selected database."),
    spec(Command::FlushAll, "flushall", -1, "Deletes the counters of all databases."),
    spec(Command::Ping, "ping", -1, "Tests the connection."),
    spec(Command::Echo, "echo", 2, "Returns its argument."),
    spec(Command::Quit, "quit", -1, "Closes the connection."),
    spec(Command::Hello, "hello", -1, "Selects the protocol version."),
    spec(Command::Auth, "auth", -2, "Authenticates with an API token."),
    spec(Command::Client, "client", -2, "Names or identifies the connection."),
    spec(Command::Select, "select", 2, "Selects a key space."),
    spec(Command::Multi, "multi", 1, "Starts queuing commands."),
    spec(Command::Exec, "exec", 1, "Runs the queued commands, atomically for the counters of a hash tag."),
    spec(Command::Discard, "discard", 1, "Discards the queued commands."),
    spec(Command::Describe, "command", -1, "Describes the supported commands."),
    spec(Command::Config, "config", -2, "Returns the settings that Redis tools expect."),
    spec(Command::Info, "info", -1, "Returns information about the server."),
    spec(Command::Role, "role", 1, "Returns the role of a master."),
    spec(Command::Sentinel, "sentinel", -2, "Names a ready node as the master of a service."),
    spec(Command::Subscribe { is_pattern: false }, "subscribe", -2, "Listens for a sentinel's events."),
    spec(Command::Subscribe { is_pattern: true }, "psubscribe", -2, "Listens for a sentinel's events by pattern."),
    spec(Command::Unsubscribe { is_pattern: false }, "unsubscribe", -1, "Stops listening for events."),
    spec(Command::Unsubscribe { is_pattern: true }, "punsubscribe", -1, "Stops listening for patterns."),
];

/// Commands that client libraries send while they connect, and whose errors they ignore: a name, and the start of the
/// first argument. See also [`crate::libraries::needs_cluster`].
const PROBES: [(&str, &str); 6] = [
    ("readonly", ""),
    ("readwrite", ""),
    ("cluster", "info"),
    ("cluster", "nodes"),
    ("cluster", "shards"),
    ("cluster", "slots"),
];

/// Commands that people send to inspect a server. No limiter does, so their errors are not reported to the operator.
const INSPECTIONS: [&str; 7] = ["dbsize", "lastsave", "latency", "memory", "monitor", "randomkey", "slowlog"];

impl CommandSpec {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        COMMANDS.iter().copied().chain(COUNTER_COMMANDS.iter().map(Self::of_counter))
    }

    #[inline]
    pub(crate) fn find(name: &[u8]) -> Option<Self> {
        let spec = COMMANDS.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name));
        spec.copied().or_else(|| CounterCommand::find(name).map(Self::of_counter))
    }

    fn of_counter(command: &'static CounterCommand) -> Self {
        spec(Command::Counter(command), command.name, command.arity, command.summary)
    }
}

impl Command {
    /// Takes the name from a frame, and checks the number of arguments.
    #[inline]
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self, CommandError> {
        let (count, name) = (words.len() as i64, words.next().unwrap_or_default());
        let spec = CommandSpec::find(name).ok_or_else(|| unknown_command(name, words.clone()))?;
        let fits = if spec.arity < 0 { count >= -spec.arity } else { count == spec.arity };
        if fits { Ok(spec.command) } else { Err(wrong_arity(spec)) }
    }

    /// Returns whether the command needs no token: it sets up a connection, or is for a sentinel.
    pub(crate) fn is_open(self) -> bool {
        matches!(
            self,
            Self::Auth
                | Self::Hello
                | Self::Quit
                | Self::Client
                | Self::Sentinel
                | Self::Subscribe { .. }
                | Self::Unsubscribe { .. }
        )
    }

    /// Returns whether the command can run among commands on counters without splitting their steps.
    pub(crate) fn joins_steps(self) -> bool {
        matches!(self, Self::Counter(_) | Self::Eval { .. } | Self::Ping | Self::Echo)
    }
}

/// Returns the name of a frame's command for the operator, with its subcommand. It contains no argument.
#[cold]
pub(crate) fn reported_name(mut frame: Words<'_>) -> Vec<u8> {
    let name = frame.next().unwrap_or_default();
    let is_named = |container: &str| container.as_bytes().eq_ignore_ascii_case(name);
    match frame.next() {
        Some(subcommand)
            if ["client", "cluster", "command", "config", "script", "sentinel"].into_iter().any(is_named) =>
        {
            [name, subcommand].join(&b' ')
        }
        _ => name.to_vec(),
    }
}

/// As in Redis, an invalid `EXEC` discards the transaction.
#[cold]
fn wrong_arity(spec: CommandSpec) -> CommandError {
    let error = CommandError::arity(spec.name);
    if spec.command != Command::Exec {
        return error;
    }
    CommandError { message: error.message.replacen("ERR", "EXECABORT Transaction discarded because of:", 1), ..error }
}

#[cold]
fn unknown_command(name: &[u8], mut arguments: Words<'_>) -> CommandError {
    let (name, argument) = (shown(name), shown(arguments.next().unwrap_or_default()).to_lowercase());
    let error = match name.to_lowercase().as_str() {
        "cluster" | "readonly" | "readwrite" => CommandError::unsupported("This instance has cluster support disabled"),
        _ => {
            let advice = alternative(name.as_bytes()).unwrap_or(
                "Tollgate stores only numbers, and supports GET, MGET, SET, INCR, DECR, EXPIRE, TTL, EXISTS, DEL, HSET, \
                 HGET and their variants, MULTI, EVAL, INCREX, CL.THROTTLE, THROTTLE and TG.*; see COMMAND DOCS",
            );
            CommandError::unsupported(format!("unknown command '{name}': {advice}"))
        }
    };
    if INSPECTIONS.iter().any(|inspection| name.eq_ignore_ascii_case(inspection)) {
        return CommandError { rejection: None, ..error };
    }
    let is_probe = PROBES.iter().any(|(probe, start)| name.eq_ignore_ascii_case(probe) && argument.starts_with(start));
    if is_probe { error.expected() } else { error }
}
