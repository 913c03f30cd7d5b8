//! Builds the Redis commands that write Tollgate's usage and read the legacy limiters' usage.

use redis::{Cmd, Pipeline, cmd};

use crate::mirror::Update;
use crate::schema::{KEY_TTL_S, Subject, WINDOW_US, own_member, score};
use crate::seconds::Seconds;

/// Maximum units per command, and maximum commands and units per pipeline. A full pipeline takes Redis milliseconds.
const MOST_ADDED: usize = 1_000;
const MOST_COMMANDS: usize = 5_000;
const MOST_UNITS: usize = 20_000;

/// Maximum number of requests per read of an endpoint.
const MOST_READ: usize = 100_000;

/// A pipeline, with the index of the update that produced each command.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) commands: Pipeline,
    pub(crate) updates: Vec<usize>,
    units: usize,
}

impl Batch {
    /// Appends a command that writes `units` units.
    pub(crate) fn push(&mut self, (command, units): (Cmd, usize), update: usize) {
        self.commands.ignore_errors().add_command(command);
        self.updates.push(update);
        self.units += units;
    }

    /// True if the pipeline must be sent before more commands are added.
    pub(crate) fn is_full(&self) -> bool {
        self.updates.len() >= MOST_COMMANDS || self.units >= MOST_UNITS
    }
}

/// Returns an update's commands and their unit counts. Builds them lazily, because there may be many.
pub(crate) fn tell(node: u64, now_us: i64, update: &Update) -> impl Iterator<Item = (Cmd, usize)> {
    let (requests, metrics) = (update.subject.requests_key(), update.subject.metrics_key());
    let mut units =
        update.runs.iter().flat_map(|run| (run.first..run.first + run.count).map(|number| (run.at_us, number)));
    let requests_key = requests.clone();
    let additions = std::iter::from_fn(move || {
        let mut add = cmd("ZADD");
        add.arg(&requests_key);
        let mut added = 0;
        for (at_us, number) in units.by_ref().take(MOST_ADDED) {
            add.arg(score(at_us)).arg(own_member(node, number));
            added += 1;
        }
        (added > 0).then_some((add, added))
    });

    let mut others = Vec::new();
    if update.trims {
        let mut old = cmd("ZREMRANGEBYSCORE");
        old.arg(&requests).arg("-inf").arg(score(now_us - WINDOW_US));
        others.push(old);
    }

    for (field, count) in update.counts.fields() {
        let mut increase = cmd("HINCRBY");
        increase.arg(&metrics).arg(field).arg(count);
        others.push(increase);
    }

    if update.extends {
        let extend = |key: &str| {
            let mut extend = cmd("EXPIRE");
            extend.arg(key).arg(KEY_TTL_S);
            extend
        };
        others.extend([extend(&requests), extend(&metrics)]);
    }
    additions.chain(others.into_iter().map(|command| (command, 0)))
}

/// Builds the commands that read each endpoint's requests from its start time to `until_us`, newest first.
pub(crate) fn read<'a>(subjects: impl IntoIterator<Item = (&'a Subject, i64)>, until_us: i64) -> Pipeline {
    let mut pipeline = Pipeline::new();
    pipeline.ignore_errors();
    for (subject, from_us) in subjects {
        pipeline.cmd("ZREVRANGEBYSCORE").arg(subject.requests_key()).arg(score(until_us)).arg(score(from_us));
        pipeline.arg("WITHSCORES").arg("LIMIT").arg(0).arg(MOST_READ);
    }
    pipeline
}

/// Returns the number of commands that `count` appends.
pub(crate) fn counts(until_us: i64) -> usize {
    Seconds::of_minute(until_us).count()
}

/// Counts an endpoint's requests per second in the minute before `until_us`. Reading the members would block Redis.
pub(crate) fn count(pipeline: &mut Pipeline, subject: &Subject, until_us: i64) {
    for second in Seconds::of_minute(until_us) {
        let end_us = (second + 1).saturating_mul(1_000_000).min(until_us);
        pipeline.cmd("ZCOUNT").arg(subject.requests_key()).arg(second).arg(format!("({}", score(end_us)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intake::Counts;
    use crate::mirror::Run;

    fn text(command: &Cmd) -> String {
        let arguments = command.args_iter().map(|argument| match argument {
            redis::Arg::Simple(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            _ => "cursor".to_owned(),
        });
        arguments.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn redis_is_told_in_the_older_limiters_commands() {
        let update = Update {
            subject: Subject::new("app", "users"),
            runs: vec![Run { first: 7, count: 2, at_us: 61_000_000 }, Run { first: 9, count: 1, at_us: 61_000_001 }],
            counts: Counts { total: 3, blocked: 1, ..Counts::default() },
            trims: true,
            extends: true,
        };
        let commands: Vec<String> = tell(2, 62_000_000, &update).map(|(command, _)| text(&command)).collect();
        assert_eq!(
            commands,
            [
                "ZADD app:users:requests 61.000000 tg:2:7 61.000000 tg:2:8 61.000001 tg:2:9",
                "ZREMRANGEBYSCORE app:users:requests -inf 2.000000",
                "HINCRBY app:users:metrics total_requests 3",
                "HINCRBY app:users:metrics blocked_requests 1",
                "EXPIRE app:users:requests 3600",
                "EXPIRE app:users:metrics 3600",
            ]
        );
    }

    #[test]
    fn many_units_are_sent_in_parts() {
        let runs = vec![Run { first: 0, count: 45_500, at_us: 0 }];
        let subject = Subject::new("app", "users");
        let update = Update { subject, runs, counts: Counts::default(), trims: false, extends: false };
        let (mut batch, mut sizes) = (Batch::default(), Vec::new());
        for command in tell(1, 0, &update) {
            batch.push(command, 0);
            if batch.is_full() {
                sizes.push(std::mem::take(&mut batch).units);
            }
        }
        sizes.push(batch.units);
        assert_eq!(sizes, [20_000, 20_000, 5_500]);
    }
}
