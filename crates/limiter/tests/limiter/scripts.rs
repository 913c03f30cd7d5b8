//! Runs the golden scripts. Each covers one behaviour and records the expected output of every line.
//!
//! `UPDATE_SCRIPTS=1 cargo test -p tollgate-limiter` rewrites the expected output. Review the diff before committing
//! it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Budget, Calendar, CalendarUnit, Consistency, Decision, Key, LeaderOptions,
    LimitId, LimitName, Pace, Quota, Receipt, Settled, Settlement, SettlementId, ShardTime, Zone,
};

use crate::shard::Shard;

const SECOND: i64 = 1_000_000_000;

/// A line's verb, its first argument and its `name=value` arguments.
struct Line<'a> {
    verb: &'a str,
    subject: &'a str,
    arguments: BTreeMap<&'a str, &'a str>,
}

impl<'a> Line<'a> {
    fn parse(text: &'a str) -> Self {
        let (named, plain): (Vec<_>, Vec<_>) = text.split_whitespace().partition(|word| word.contains('='));
        let arguments = named.into_iter().filter_map(|word| word.split_once('=')).collect();
        Self { verb: plain.first().unwrap_or(&""), subject: plain.get(1).unwrap_or(&""), arguments }
    }

    fn number(&self, name: &str, default: u64) -> u64 {
        self.arguments.get(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
    }

    fn span(&self, name: &str, default: i64) -> i64 {
        self.arguments.get(name).map_or(default, |text| nanos(text))
    }
}

/// Nanoseconds of `5s`, `120ms`, `1h30m` and the like.
fn nanos(text: &str) -> i64 {
    let mut rest = text;
    let mut total = 0;
    while !rest.is_empty() {
        let digits = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
        let unit = rest[digits..].find(|letter: char| letter.is_ascii_digit()).unwrap_or(rest.len() - digits) + digits;
        let scale = match &rest[digits..unit] {
            "ns" => 1,
            "us" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" => 86_400 * SECOND,
            other => panic!("{other:?} in {text:?} is no unit"),
        };
        total += rest[..digits].parse::<i64>().unwrap_or_else(|_| panic!("{text:?} is no span")) * scale;
        rest = &rest[unit..];
    }
    total
}

/// The shortest exact way to write a span.
fn span(ns: i64) -> String {
    match ns {
        0 => "0".to_owned(),
        _ if ns % SECOND == 0 => format!("{}s", ns / SECOND),
        _ if ns % 1_000_000 == 0 => format!("{}ms", ns / 1_000_000),
        _ if ns % 1_000 == 0 => format!("{}us", ns / 1_000),
        _ => format!("{ns}ns"),
    }
}

/// `2024-02-29T12:00:00` by counting days from 1970, or a span from 1970 on.
fn instant(text: &str) -> i64 {
    let Some((date, time)) = text.split_once('T') else { return nanos(text) };
    let numbers = |text: &str, by: char| -> Vec<i64> {
        text.split(by).map(|part| part.parse().unwrap_or_else(|_| panic!("{text:?}"))).collect()
    };
    let (date, time) = (numbers(date, '-'), numbers(time, ':'));
    let is_leap = |year: i64| year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let years: i64 = (1970..date[0]).map(|year| 365 + i64::from(is_leap(year))).sum();
    let lengths = [31, 28 + i64::from(is_leap(date[0])), 31, 30, 31, 30, 31, 31, 30, 31, 30];
    let months: i64 = lengths.iter().take(date[1] as usize - 1).sum();
    let days = years + months + date[2] - 1;
    ((days * 24 + time[0]) * 60 + time[1]) * 60 * SECOND + time[2] * SECOND
}

struct Player {
    shard: Shard,
    limits: BTreeMap<String, LimitId>,
    /// Units taken under a name, with their bucket's key.
    taken: BTreeMap<String, Receipt>,
}

impl Player {
    fn new() -> Self {
        let options =
            LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: 1_000_000, budget: Budget::new(u64::MAX) };
        Self { shard: Shard::new(options, ShardTime::from_nanos(0)), limits: BTreeMap::new(), taken: BTreeMap::new() }
    }

    /// Plays a line; what comes of it.
    fn play(&mut self, text: &str) -> String {
        let text = match text.strip_prefix("at ") {
            Some(timed) => {
                let (time, rest) = timed.split_once(' ').expect("a verb follows the time");
                self.shard.now = ShardTime::from_nanos(instant(time));
                rest
            }
            None => text,
        };
        let line = Line::parse(text);
        match line.verb {
            "limit" => self.limit(&line),
            "acquire" => self.acquire(&line),
            "peek" => self.one_unit(&line, 0),
            "settle" => self.settle(&line),
            "release" => self.release(&line),
            "reset" => self.reset(&line),
            "crash" => self.crash(),
            "restart" => self.restart(),
            "handover" => self.hand_over(),
            "commit" => if self.shard.commit() { "committed" } else { "nothing is due" }.to_owned(),
            "forget" => self.forget(),
            other => panic!("{other:?} is no verb"),
        }
    }

    fn limit(&mut self, line: &Line<'_>) -> String {
        let next = LimitId(self.limits.len() as u64);
        let id = *self.limits.entry(line.subject.to_owned()).or_insert(next);
        self.shard.set_limit(id, algorithm(line));
        DONE.to_owned()
    }

    fn crash(&mut self) -> String {
        self.shard.crash();
        DONE.to_owned()
    }

    fn restart(&mut self) -> String {
        self.shard.restart();
        DONE.to_owned()
    }

    fn hand_over(&mut self) -> String {
        self.shard.hand_over();
        DONE.to_owned()
    }

    fn forget(&mut self) -> String {
        self.shard.leader.tick(&self.shard.state, self.shard.now, usize::MAX);
        DONE.to_owned()
    }

    fn bucket(&self, line: &Line<'_>) -> BucketId {
        let (limit, bucket) = line.subject.split_once('/').expect("limit/bucket");
        let name = LimitName::new(limit).expect("a valid name");
        BucketId::new(self.limits[limit], Key::of_bucket("app", &name, [Some(bucket)]))
    }

    fn acquire(&mut self, line: &Line<'_>) -> String {
        let cost = line.number("cost", 1);
        (1..line.number("times", 1)).for_each(|_| drop(self.one_unit(line, cost)));
        self.one_unit(line, cost)
    }

    fn one_unit(&mut self, line: &Line<'_>, cost: u64) -> String {
        let bucket = self.bucket(line);
        let eventual = line.arguments.get("consistency") == Some(&"eventual");
        let consistency = if eventual { Consistency::Eventual } else { Consistency::Exact };
        let input = AcquireInput {
            bucket,
            cost,
            consistency,
            ahead: line.number("ahead", 0),
            ttl_ns: None,
            claim: 0,
            inline: None,
            usable_ns: 0,
        };
        let (decision, commits) = self.shard.decide(input);
        let (word, status) = match decision {
            Decision::Admitted(status, receipt) => {
                if let Some(name) = line.arguments.get("as") {
                    self.taken.insert((*name).to_owned(), receipt);
                }
                ("allowed", status)
            }
            Decision::Denied(status) => ("denied", status),
            Decision::Refused(refusal) => return format!("refused: {refusal}"),
            Decision::Wait => unreachable!("it was decided"),
        };
        let mut outcome = format!("{word} remaining={} retry={}", status.remaining, span(status.retry_after_ns));
        write!(outcome, " reset={}", span(status.reset_after_ns)).expect("a string takes all");
        if commits > 0 {
            write!(outcome, " commits={commits}").expect("a string takes all");
        }
        outcome
    }

    fn settle(&mut self, line: &Line<'_>) -> String {
        let receipt = self.taken[line.subject];
        let number = line.subject.bytes().fold(0, |number, byte| (number << 8) | u128::from(byte));
        let settlement = Settlement {
            id: SettlementId::new(number, receipt.bucket.key),
            receipt,
            actual: line.number("actual", 0),
            expires: Some(ShardTime::from_nanos(line.span("expires", i64::MAX))),
            request: 1,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        let settled = self.shard.leader.settle(&self.shard.state, self.shard.now, &settlement);
        self.shard.commit();
        match settled {
            Ok(Settled { charged: 0, returned }) => format!("{returned} back"),
            Ok(Settled { charged, .. }) => format!("{charged} charged"),
            Err(error) => error.to_string(),
        }
    }

    fn release(&mut self, line: &Line<'_>) -> String {
        let receipt = self.taken[line.subject];
        let units = line.number("units", u64::MAX);
        let returned = self.shard.leader.give_back(&self.shard.state, self.shard.now, &receipt, units);
        self.shard.commit();
        format!("{returned} back")
    }

    fn reset(&mut self, line: &Line<'_>) -> String {
        let bucket = self.bucket(line);
        if self.shard.state.has_deposed(self.shard.now) {
            return "a deposed leader may still spend".to_owned();
        }
        self.shard.leader.reset(&self.shard.state, bucket, self.shard.now);
        self.shard.commit();
        DONE.to_owned()
    }
}

/// Result of a line that answers nothing.
const DONE: &str = "done";

fn algorithm(line: &Line<'_>) -> Algorithm {
    let pace = || Pace::new(line.number("rate", 1), line.span("per", SECOND), line.number("burst", 1)).expect("legal");
    let quota = || Quota::new(line.number("rate", 1), line.span("per", SECOND)).expect("legal");
    let calendar = |name: &&str| {
        let unit = match *name {
            "day" => CalendarUnit::Day,
            "week" => CalendarUnit::Week,
            "month" => CalendarUnit::Month,
            other => panic!("{other:?} is no calendar window"),
        };
        Calendar::new(unit, line.arguments.get("zone").and_then(|name| Zone::new(name)))
    };
    match line.arguments["algorithm"] {
        "token_bucket" => Algorithm::TokenBucket(pace()),
        "leaky_bucket" => Algorithm::LeakyBucket(pace()),
        "sliding_window" => Algorithm::SlidingWindow(quota()),
        "fixed_window" => Algorithm::FixedWindow(quota(), line.arguments.get("calendar").map(calendar)),
        "concurrency" => {
            Algorithm::Concurrency { permits: line.number("permits", 1), ttl_ns: line.span("ttl", SECOND) }
        }
        other => panic!("{other:?} is no algorithm"),
    }
}

/// The script with what comes of each line behind its arrow.
fn played(script: &str) -> String {
    let mut player = Player::new();
    let mut out = String::new();
    for line in script.lines() {
        let command = line.split("->").next().unwrap_or("").trim();
        if command.is_empty() || command.starts_with('#') {
            writeln!(out, "{line}").expect("a string takes all");
        } else {
            let outcome = player.play(command);
            let separator = if outcome == DONE { String::new() } else { format!(" -> {outcome}") };
            writeln!(out, "{command}{separator}").expect("a string takes all");
        }
    }
    out
}

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/limiter/scripts");
    let files = std::fs::read_dir(folder).expect("the folder is there");
    let mut paths: Vec<_> = files.map(|file| file.expect("a file can be listed").path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_script_produces_its_expected_output() {
    let update = std::env::var_os("UPDATE_SCRIPTS").is_some();
    let scripts = scripts();
    assert!(scripts.len() >= 10, "the scripts are gone");
    for path in scripts {
        let script = std::fs::read_to_string(&path).expect("a script can be read");
        let played = played(&script);
        if update {
            std::fs::write(&path, &played).expect("a script can be written");
        } else {
            assert_eq!(played, script, "{}", path.display());
        }
    }
}
