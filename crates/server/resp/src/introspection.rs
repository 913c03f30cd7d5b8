//! The stateless commands that clients and tools send to inspect a server.

use tollgate_api_service::DATABASES;
use tollgate_counters::{Reply, Syntax};

use crate::arguments::{Keyword, unknown_subcommand};
use crate::command::{Command, CommandSpec};
use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;

/// The Redis version that introduced `INCREX`. Clients enable features by it.
pub(crate) const REDIS_VERSION: &str = "8.8.0";

/// `PING` and `ECHO`.
pub(crate) fn ping(mut words: Words<'_>) -> Result<Reply, CommandError> {
    match (words.next(), words.next()) {
        (None, _) => Ok(Reply::Status("PONG".to_owned())),
        (Some(message), None) => Ok(Reply::Bulk(message.to_vec().into())),
        (Some(_), Some(_)) => Err(CommandError::arity("ping")),
    }
}

/// `PING` on a connection with a subscription, in RESP2.
pub(crate) fn subscribed_ping(mut words: Words<'_>, replies: &mut Replies) {
    replies.array(2);
    replies.bulk(b"pong");
    replies.bulk(words.next().unwrap_or_default());
}

/// `ROLE`: a master at offset 0, without replicas. Sentinel clients check it after they connect.
pub(crate) fn role(replies: &mut Replies) {
    replies.array(3);
    replies.bulk(b"master");
    replies.integer(0);
    replies.array(0);
}

pub(crate) fn info(words: &Words<'_>, replies: &mut Replies) {
    let version = env!("CARGO_PKG_VERSION");
    let server = format!("redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\ntollgate_version:{version}");
    let sections = [
        ("Server", server.as_str()),
        ("Persistence", "loading:0"),
        ("Replication", "role:master"),
        ("Cluster", "cluster_enabled:0"),
    ];

    let wants_all = words.len() == 0 || ["all", "default", "everything"].iter().any(|name| contains(words, name));
    let wanted = sections.iter().filter(|(name, _)| wants_all || contains(words, name));
    let texts: Vec<_> = wanted.map(|(name, fields)| format!("# {name}\r\n{fields}\r\n")).collect();
    replies.bulk(texts.join("\r\n").as_bytes());
}

pub(crate) fn config(mut words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
    let subcommand = words.next().unwrap_or_default();
    if !subcommand.eq_ignore_ascii_case(b"get") || words.len() == 0 {
        return Err(unknown_subcommand(subcommand, "GET name"));
    }

    // The settings that redis-benchmark and connection libraries read.
    let databases = DATABASES.to_string();
    let settings = [["save", ""], ["appendonly", "yes"], ["databases", &databases]];
    let wanted = settings.iter().filter(|[name, _]| contains(&words, name) || contains(&words, "*"));
    replies.map(wanted.clone().count());
    wanted.for_each(|setting| replies.texts(setting));
    Ok(())
}

pub(crate) fn command(mut words: Words<'_>, replies: &mut Replies) -> Result<(), CommandError> {
    let (subcommand, has_names) = (words.next().unwrap_or(b"info"), words.len() > 0);
    let specs: Vec<_> =
        if has_names { words.map(CommandSpec::find).collect() } else { CommandSpec::all().map(Some).collect() };

    match Keyword::new(subcommand).as_bytes() {
        b"count" if !has_names => replies.amount(specs.len() as u64),
        b"info" => {
            replies.array(specs.len());
            specs.into_iter().for_each(|spec| command_info(spec, replies));
        }
        b"docs" => {
            replies.map(specs.iter().flatten().count());
            for spec in specs.into_iter().flatten() {
                replies.bulk(spec.name.as_bytes());
                replies.map(2);
                replies.texts(&["summary", spec.summary, "group", "generic"]);
            }
        }
        _ => return Err(unknown_subcommand(subcommand, "COUNT, INFO, DOCS")),
    }
    Ok(())
}

fn command_info(spec: Option<CommandSpec>, replies: &mut Replies) {
    let Some(spec) = spec else { return replies.null() };
    let (flags, last_key): (&[&str], _) = match spec.command {
        Command::Increx | Command::CellThrottle | Command::Throttle => (&["write"], 1),
        Command::Counter(command) => match command.syntax {
            Syntax::Time => (&[], 0),
            Syntax::GetEach | Syntax::Exists => (&["readonly"], -1),
            Syntax::Delete => (&["write"], -1),
            Syntax::Rename => (&["write"], 2),
            syntax => (if syntax.is_read_only() { &["readonly"] } else { &["write"] }, 1),
        },
        Command::Eval { is_read_only: true, .. } => (&["readonly", "movablekeys"], 0),
        Command::Eval { .. } => (&["movablekeys"], 0),
        _ => (&[], 0),
    };
    replies.array(10);
    replies.bulk(spec.name.as_bytes());
    replies.integer(spec.arity);
    replies.array(flags.len());
    flags.iter().for_each(|flag| replies.status(flag));

    // The first key, the last key and the step; then ACL categories, tips, key specifications and subcommands.
    let has_key = i64::from(last_key != 0);
    [has_key, last_key, has_key].into_iter().for_each(|position| replies.integer(position));
    (0..4).for_each(|_| replies.array(0));
}

fn contains(words: &Words<'_>, name: &str) -> bool {
    words.clone().any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}
