//! Renders the output of `tollgate redis`.

use tollgate_api::{RedisImportAnswer, RedisKey};

use super::cells::or_nothing;
use crate::Error;
use crate::command::arguments::{RedisCommand, RedisImportArguments};
use crate::command::outcome::Verdict;
use crate::command::table;
use crate::reply::Reply;

/// Renders the imported keys. The verdict is `No` if some usage could not be charged to a limit.
pub(super) fn render(command: &RedisCommand, reply: &Reply, is_terminal: bool) -> Result<(String, Verdict), Error> {
    let RedisImportAnswer { keys, total, charged, problems } = reply.answer()?;
    let is_dry = match command {
        RedisCommand::Import(RedisImportArguments { dry_run, .. }) | RedisCommand::Restore { dry_run } => *dry_run,
    };
    let verb = if is_dry { "would be charged" } else { "charged" };
    let mut text = format!("{total} keys, {charged} {verb}\n");
    let more = total.saturating_sub(keys.len() as u64);
    if !keys.is_empty() {
        let header = ["KEY", "SPENT", "SKEWED", "LIMITS", "PROBLEM"];
        text += &table::render(header, keys.into_iter().map(row), is_terminal);
    }
    if more > 0 {
        text += &format!("and {more} more\n");
    }
    Ok((text, Verdict::from_bool(problems == 0)))
}

fn row(key: RedisKey) -> [String; 5] {
    let off = match (key.requests_off, key.minutes_off) {
        (0, _) => String::new(),
        (requests, 0) => format!("{requests} in ms"),
        (requests, minutes) => {
            let sign = if minutes < 0 { '-' } else { '+' };
            format!("{requests} by {sign}{}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
        }
    };
    let problem = key.problem.unwrap_or_default();
    [key.key, key.spent.to_string(), or_nothing(off), or_nothing(key.limits.join(" ")), or_nothing(problem)]
}
