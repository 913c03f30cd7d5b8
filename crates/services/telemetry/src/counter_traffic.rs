//! Tracks a node's steps on counters, and the counters that received the most commands in the last five minutes.
//!
//! A counter is stored under a hash, so this is the only place that knows its name. It is neither replicated nor
//! persisted. With names of the maximum length, it takes about 2 MiB.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use tollgate_alerts::sample::Requests;
use tollgate_limiter::Key;

use crate::counter_name::{CounterName, ShownCounter};
use crate::denials::most;
use crate::key_sampling::{KeySampling, SampledBatch};
use crate::key_table::KeyTable;

/// Length of a span in seconds, and the number of spans that a report covers.
const SPAN_SECONDS: u64 = 30;
const SPANS: u64 = 10;

/// Counters tracked in the current span. Beyond these, the most frequent are retained.
const TRACKED: usize = 2_048;

/// Maximum number of counters in a span, and in a report. Those with the fewest commands are dropped.
const RETAINED: usize = 128;

/// The recent commands on counters that clients sent to this node.
pub struct CounterTraffic {
    sampling: KeySampling,
    /// The commands that are not in a span yet.
    table: KeyTable<CounterName>,
    /// Oldest first, and never empty.
    spans: Mutex<VecDeque<Span>>,
}

#[derive(Default)]
struct Span {
    number: u64,
    steps: Requests,
    commands: BTreeMap<ShownCounter, u64>,
}

/// A node's traffic on counters. The encoding is positional, so a change needs a new survey topic.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct CounterReport {
    /// The steps by outcome, and their latencies. `allowed` counts those that completed.
    pub steps: Requests,
    /// The busiest counters with their numbers of commands, in descending order.
    pub commands: Vec<(ShownCounter, u64)>,
}

impl CounterTraffic {
    /// The longest time that a report covers.
    pub const WINDOW: Duration = Duration::from_secs(SPAN_SECONDS * SPANS);

    pub(super) fn new() -> Self {
        let spans = Mutex::new([Span::default()].into());
        Self { sampling: KeySampling::default(), table: KeyTable::new(TRACKED), spans }
    }

    /// Returns the calling thread's handle for counting the commands of a step.
    #[inline]
    pub fn writer(&self) -> CommandWriter<'_> {
        CommandWriter { table: &self.table, batch: self.sampling.batch() }
    }

    /// Adds the steps of a sample taken `now_s` seconds after startup, and forgets what has left the window.
    pub(super) fn add(&self, now_s: u64, steps: &Requests) {
        let (mut spans, number) = (self.spans.lock(), now_s / SPAN_SECONDS);
        let current = spans.back_mut().expect("there is a span");
        current.steps.add(steps);
        if current.number < number {
            self.move_commands_to(current);
            spans.retain(|span| span.number + SPANS > number);
            spans.push_back(Span { number, ..Span::default() });
        }
    }

    /// Returns the traffic of the last [`Self::WINDOW`].
    pub fn report(&self) -> CounterReport {
        let mut spans = self.spans.lock();
        self.move_commands_to(spans.back_mut().expect("there is a span"));

        let (mut steps, mut commands) = (Requests::default(), BTreeMap::new());
        for span in spans.iter() {
            steps.add(&span.steps);
            span.commands.iter().for_each(|(counter, count)| *commands.entry(counter).or_default() += count);
        }
        let commands = most(commands, RETAINED).into_iter().map(|(counter, count)| (counter.clone(), count)).collect();
        CounterReport { steps, commands }
    }

    fn move_commands_to(&self, span: &mut Span) {
        self.sampling.restart();
        let mut commands = std::mem::take(&mut span.commands);
        for (name, count) in self.table.take().0 {
            *commands.entry(name.shown()).or_default() += count;
        }
        span.commands = most(commands, RETAINED).into_iter().collect();
    }
}

/// Counts the commands of a step.
pub struct CommandWriter<'a> {
    table: &'a KeyTable<CounterName>,
    batch: SampledBatch<'a>,
}

impl CommandWriter<'_> {
    /// Counts a command on a counter. It calls `key` only if the command is sampled, and `name` only if the counter is
    /// also new to the table. `name` must overwrite every field.
    #[inline]
    pub fn command(&self, key: impl FnOnce() -> Key, name: impl FnOnce(&mut CounterName)) {
        let weight = self.batch.next_weight();
        if weight > 0 {
            self.table.offer(FxBuildHasher.hash_one(key()), weight, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(traffic: &CounterTraffic, number: u64) {
        let key = Key::from_bits(u128::from(number) << 64 | 1);
        traffic.writer().command(
            || key,
            |name| {
                name.address.key = key;
                name.set_redis_key(0, number.to_string().as_bytes());
            },
        );
    }

    fn listed(traffic: &CounterTraffic) -> Vec<(String, u64)> {
        traffic.report().commands.into_iter().map(|(counter, commands)| (counter.name, commands)).collect()
    }

    #[test]
    fn commands_and_steps_are_reported_until_they_leave_the_window() {
        let traffic = CounterTraffic::new();
        let steps = |allowed| Requests { allowed, ..Requests::default() };
        (0..300).for_each(|_| command(&traffic, 1));
        traffic.add(30, &steps(300));
        [1, 2, 2].into_iter().for_each(|number| command(&traffic, number));
        traffic.add(31, &steps(3));

        for (now_s, expected, completed) in [
            (31, &[("1", 301), ("2", 2)][..], 303),
            (299, &[("1", 301), ("2", 2)], 303),
            (300, &[("2", 2), ("1", 1)], 3),
            (330, &[], 0),
        ] {
            traffic.add(now_s, &steps(0));
            let expected = Vec::from_iter(expected.iter().map(|(name, commands)| ((*name).to_owned(), *commands)));
            assert_eq!((listed(&traffic), traffic.report().steps.allowed), (expected, completed), "{now_s}");
        }
    }

    #[test]
    fn a_busy_counter_leads_a_million_one_off_counters_and_most_commands_skip_the_table() {
        let (traffic, mut sampled) = (CounterTraffic::new(), 0);
        (1..=1_000_000).for_each(|number| command(&traffic, if number % 100 == 0 { 0 } else { number }));
        for _ in 0..10_000 {
            let key = || {
                sampled += 1;
                Key::default()
            };
            traffic.writer().command(key, |name| name.set_redis_key(0, b"late"));
        }

        let listed = listed(&traffic);
        let commands = |wanted| listed.iter().take(2).find(|(name, _)| name == wanted).map(|(_, commands)| *commands);
        assert!(commands("0").is_some_and(|commands| (5_000..20_000).contains(&commands)), "{listed:?}");
        assert!(listed.len() <= RETAINED && sampled < 100, "{sampled} of 10,000 commands were sampled");
    }
}
