//! State of a cluster's alerts: those that stand, those that were told, and messages still to be sent.
//!
//! The evaluator plans from what stands, not from what changed: what was lost with a predecessor is planned again, and what was
//! written down is planned no more. An attempt to send is claimed before it is made, and its receipt written down after, so whoever
//! comes next knows which messages may be repeats.

mod entry;
mod inherited;
mod plan;
mod suppressions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

pub use entry::{Applied, Entry};
pub use inherited::InheritedAttempts;
pub use suppressions::Suppressions;

use crate::message::{Alerts, Content, Digest, DigestedRule, Message, Status};
use crate::{Change, RecordedOutcome, Retry, Signal, Silence, Subject, Transition, Watch};
use plan::REPEAT_INTERVAL_MS;

/// The longest that a receiver may want to be left alone, in milliseconds.
const LONGEST_PAUSE_MS: i64 = 24 * 60 * 60_000;

/// Number of alerts that are over, and of messages that could not be delivered, that are remembered.
const REMEMBERED: usize = 1_000;

/// The most silences that last, or begin later.
pub const MAX_SILENCES: usize = 1_000;

/// The most bytes of all silences that are known, those that are over among them.
pub const MAX_SILENCES_BYTES: usize = 1 << 20;

/// The cluster's agreement on its alerts. Times are Unix milliseconds, as the entries say them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Ledger {
    standing: BTreeMap<Subject, Standing>,
    over: VecDeque<Over>,
    /// Last message to each receiver about a rule, as long as something of it fires.
    told: BTreeMap<(String, String), Told>,
    outbox: BTreeMap<u64, Waiting>,
    /// The last number that was given to a message, a silence or an episode.
    next: u64,
    silences: BTreeMap<u64, Silence>,
    /// Receivers that want to be left alone, and until when.
    paused_until_ms: BTreeMap<String, i64>,
    undelivered: VecDeque<Undelivered>,
    /// The last day of which a digest was written.
    digested: Option<String>,
    /// Number of alerts of each rule that fired since then.
    fired: BTreeMap<String, u64>,
    /// Number of messages that were given up since then.
    given_up: u64,
    /// The latest time of an advance or a receipt.
    latest_ms: i64,
    /// Number of advances that were made.
    advances: u64,
}

/// An alert that fires, or did a moment ago and is still watched.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Standing {
    /// State of its watch.
    pub watch: Watch,
    /// Signal that was looked at.
    pub signal: Signal,
    /// The value that changed it last.
    pub value: f64,
    /// Since when it fires.
    pub since_ms: i64,
}

/// An alert that is over.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Over {
    /// Of what.
    pub subject: Subject,
    /// From when until when it fired.
    pub from_ms: i64,
    /// See `from_ms`.
    pub until_ms: i64,
}

/// Last message to a receiver about a rule, with its time.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct Told {
    at_ms: i64,
    alerts: Alerts,
}

/// A message that waits to be sent.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Waiting {
    /// The message.
    pub message: Message,
    /// Number of claims.
    pub attempts: u32,
    /// True if an attempt was claimed of which there is no receipt yet.
    pub is_under_way: bool,
    /// True if an earlier attempt may have arrived: its answer was not heard, or whoever made it was lost.
    pub may_have_arrived: bool,
    /// Not to be sent before.
    pub due_ms: i64,
}

/// A message that was given up.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Undelivered {
    /// The message.
    pub message: Message,
    /// When it was given up.
    pub at_ms: i64,
    /// Why, in words.
    pub reason: String,
}

impl Ledger {
    /// Makes a change.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        self.latest_ms = entry.at_ms().map_or(self.latest_ms, |at_ms| at_ms.max(self.latest_ms));
        let applied = self.apply_entry(entry);
        self.assert_consistent();
        applied
    }

    /// Checks what holds between two entries.
    fn assert_consistent(&self) {
        debug_assert!(self.over.len() <= REMEMBERED, "{} ended alerts are remembered", self.over.len());
        debug_assert!(self.undelivered.len() <= REMEMBERED, "{} lost messages are remembered", self.undelivered.len());
        debug_assert!(
            self.outbox.last_key_value().is_none_or(|(last, _)| *last <= self.next),
            "a message has a number that is given out again"
        );
        debug_assert!(
            self.outbox.values().all(|waiting| !waiting.is_under_way || waiting.attempts > 0),
            "an attempt is under way that nobody has claimed"
        );
    }

    fn apply_entry(&mut self, entry: &Entry) -> Applied {
        match entry {
            Entry::Advance { after, .. } if *after != self.advances => Applied::Stale,
            Entry::Advance { at_ms, transitions, messages, .. } => {
                self.advances += 1;
                transitions.iter().for_each(|transition| self.change(transition, *at_ms));
                self.write(messages);
                Applied::Done
            }
            Entry::Claim { message, attempt } => self.claim(*message, *attempt),
            Entry::Receipt { message, attempt, at_ms, outcome, messages } => {
                self.receipt((*message, *attempt), *at_ms, outcome, messages)
            }
            Entry::Silence { silence, at_ms } => self.silence(silence, *at_ms),
            Entry::EndSilence { silence, at_ms } => self.end_silence(*silence, *at_ms),
            // Days as they are written are in their order.
            Entry::Digest { day, .. } if self.digested.as_ref() >= Some(day) => Applied::Stale,
            Entry::Digest { day, messages } => {
                self.digested = Some(day.clone());
                (self.fired, self.given_up) = (BTreeMap::new(), 0);
                self.write(messages);
                Applied::Done
            }
        }
    }

    /// The latest time of an advance or a receipt, in Unix milliseconds: whoever writes the next says none that is earlier.
    #[must_use]
    pub fn latest_ms(&self) -> i64 {
        self.latest_ms
    }

    /// Number of advances that were made: the next is one after these.
    #[must_use]
    pub fn advances(&self) -> u64 {
        self.advances
    }

    /// About how many bytes it takes to write all of it down.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        /// Names, labels and figures.
        const BYTES_PER_ALERT: usize = 256;
        /// Ten alerts that are named.
        const BYTES_PER_MESSAGE: usize = 2_048;
        let silences: usize = self.silences.values().map(Silence::bytes).sum();
        let alerts = self.standing.len() + self.over.len();
        let messages = self.outbox.len() + self.told.len() + self.undelivered.len();
        alerts * BYTES_PER_ALERT + messages * BYTES_PER_MESSAGE + silences
    }

    /// Firing alerts, each with the state of its watch.
    pub fn standing(&self) -> impl Iterator<Item = (&Subject, &Standing)> {
        self.standing.iter()
    }

    /// Ended alerts, the latest last.
    pub fn over(&self) -> impl DoubleEndedIterator<Item = &Over> {
        self.over.iter()
    }

    /// Messages that could not be delivered, the latest last.
    pub fn undelivered(&self) -> impl DoubleEndedIterator<Item = &Undelivered> {
        self.undelivered.iter()
    }

    /// Messages that wait to be sent, by number.
    pub fn outbox(&self) -> impl Iterator<Item = (u64, &Waiting)> {
        self.outbox.iter().map(|(number, waiting)| (*number, waiting))
    }

    /// The message of this number, if it still waits.
    #[must_use]
    pub fn waiting(&self, message: u64) -> Option<&Waiting> {
        self.outbox.get(&message)
    }

    /// The silences that last at a time, or begin later, by their numbers.
    pub fn silences(&self, at_ms: i64) -> impl Iterator<Item = (u64, &Silence)> {
        self.silences
            .iter()
            .filter(move |(_, silence)| silence.until_ms > at_ms)
            .map(|(number, silence)| (*number, silence))
    }

    /// The last day of which a digest was written, as `2026-11-23`.
    #[must_use]
    pub fn digested(&self) -> Option<&str> {
        self.digested.as_deref()
    }

    /// Which messages can be sent now, the most urgent first: of each receiver and rule only the first, so that nobody hears of the end
    /// of something before its beginning, and none of which an `inherited` attempt may still arrive.
    #[must_use]
    pub fn due(&self, now_ms: i64, inherited: &InheritedAttempts) -> Vec<u64> {
        let mut begun = BTreeSet::new();
        let firsts = self.outbox.iter().filter(|(_, waiting)| match &waiting.message.content {
            Content::Alerts(alerts) => begun.insert((waiting.message.receiver.as_str(), alerts.rule.as_str())),
            Content::Undelivered { .. } | Content::Digest(_) | Content::Test => true,
        });
        let is_left_alone = |receiver: &str| self.paused_until_ms.get(receiver).is_some_and(|until| now_ms < *until);
        let due = firsts.filter(|(_, waiting)| waiting.due_ms <= now_ms && !is_left_alone(&waiting.message.receiver));
        let due = due.filter(|(number, waiting)| !inherited.may_arrive(**number, waiting, now_ms));
        let mut due: Vec<_> = due.map(|(number, waiting)| (waiting.message.content.severity(), *number)).collect();
        due.sort_by_key(|(severity, number)| (Reverse(*severity), *number));
        due.into_iter().map(|(_, number)| number).collect()
    }

    /// Events since the last digest, for that of a day.
    #[must_use]
    pub fn digest(&self, day: &str) -> Digest {
        let mut rules: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (rule, fired) in &self.fired {
            rules.entry(rule).or_default().0 = *fired;
        }
        for subject in self.standing.keys() {
            rules.entry(&subject.rule).or_default().1 += 1;
        }
        let digested =
            |(rule, (fired, firing)): (&str, (u64, u64))| DigestedRule { rule: rule.to_owned(), fired, firing };
        Digest { day: day.to_owned(), rules: rules.into_iter().map(digested).collect(), undelivered: self.given_up }
    }

    fn change(&mut self, transition: &Transition, at_ms: i64) {
        let Transition { subject, change, signal, value, watch } = transition;
        let before = self.standing.remove(subject);
        let since_ms = before.as_ref().map_or(at_ms, |standing| standing.since_ms);

        // An alert that flaps has fired once.
        match change {
            Change::Fired | Change::Flaps => {
                if before.is_none() {
                    *self.fired.entry(subject.rule.clone()).or_default() += 1;
                }

                let standing = Standing { watch: watch.clone(), signal: *signal, value: *value, since_ms };
                self.standing.insert(subject.clone(), standing);
            }
            Change::Resolved => {
                remember(&mut self.over, Over { subject: subject.clone(), from_ms: since_ms, until_ms: at_ms });
            }
        }
    }

    /// Puts messages into the outbox, and notes who is told what by them.
    fn write(&mut self, messages: &[Message]) {
        for message in messages {
            let mut message = message.clone();
            if let Content::Alerts(alerts) = &mut message.content {
                let group = (alerts.rule.clone(), message.receiver.clone());

                // Messages about one group share an episode until it is resolved: receivers thread and close incidents by it.
                let told = self.told.remove(&group);
                alerts.episode = told.map_or_else(|| self.number(), |told| told.alerts.episode);
                if alerts.status != Status::Resolved {
                    self.told.insert(group, Told { at_ms: message.at_ms, alerts: alerts.clone() });
                }
            }

            let number = self.number();
            self.outbox.insert(
                number,
                Waiting { due_ms: message.at_ms, message, attempts: 0, is_under_way: false, may_have_arrived: false },
            );
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn claim(&mut self, message: u64, attempt: u32) -> Applied {
        let is_next = |waiting: &&mut Waiting| waiting.attempts.checked_add(1) == Some(attempt);
        let Some(waiting) = self.outbox.get_mut(&message).filter(is_next) else { return Applied::Unknown };

        // Whoever made the last attempt was lost before he could say what became of it.
        waiting.may_have_arrived |= waiting.is_under_way;
        (waiting.attempts, waiting.is_under_way) = (attempt, true);
        Applied::Done
    }

    fn receipt(
        &mut self,
        (message, attempt): (u64, u32),
        at_ms: i64,
        outcome: &RecordedOutcome,
        messages: &[Message],
    ) -> Applied {
        // That an earlier attempt arrived counts although there was another: it need not be made again.
        let has_arrived = *outcome == RecordedOutcome::Delivered(());
        let counts = |waiting: &&mut Waiting| waiting.attempts == attempt || has_arrived && attempt < waiting.attempts;
        let Some(waiting) = self.outbox.get_mut(&message).filter(counts) else { return Applied::Unknown };
        match outcome {
            RecordedOutcome::Delivered(()) => drop(self.outbox.remove(&message)),
            RecordedOutcome::Retry(Retry { due_ms, may_have_arrived, paused_until_ms }) => {
                (waiting.due_ms, waiting.is_under_way) = (*due_ms, false);
                waiting.may_have_arrived |= *may_have_arrived;
                if let Some(until_ms) = paused_until_ms {
                    let until_ms = *until_ms.min(&at_ms.saturating_add(LONGEST_PAUSE_MS));
                    let paused_until_ms =
                        self.paused_until_ms.entry(waiting.message.receiver.clone()).or_insert(until_ms);
                    *paused_until_ms = until_ms.max(*paused_until_ms);
                }
            }
            RecordedOutcome::GivenUp(reason) => {
                let waiting = self.outbox.remove(&message);
                let given_up =
                    waiting.map(|Waiting { message, .. }| Undelivered { message, at_ms, reason: reason.clone() });
                given_up.into_iter().for_each(|given_up| remember(&mut self.undelivered, given_up));
                self.given_up += 1;
                self.write(messages);
            }
        }

        Applied::Done
    }

    fn silence(&mut self, silence: &Silence, at_ms: i64) -> Applied {
        // Of one that is over it has to be known, for as long as somebody may have been told without it, what it silenced.
        let until_ms = self.latest_ms.saturating_sub(REPEAT_INTERVAL_MS);
        self.silences.retain(|_, other| other.until_ms > until_ms);
        if silence.matchers.is_empty() {
            return Applied::Unknown;
        }

        let bytes: usize = self.silences.values().chain([silence]).map(Silence::bytes).sum();
        if self.silences(at_ms).count() >= MAX_SILENCES || bytes > MAX_SILENCES_BYTES {
            return Applied::TooMany;
        }

        let number = self.number();
        self.silences.insert(number, silence.clone());
        Applied::Silenced(number)
    }

    fn end_silence(&mut self, silence: u64, at_ms: i64) -> Applied {
        let Some(silence) = self.silences.get_mut(&silence).filter(|silence| silence.until_ms > at_ms) else {
            return Applied::Unknown;
        };
        silence.until_ms = at_ms;
        Applied::Done
    }
}

/// Adds one, and forgets the oldest of too many.
fn remember<T>(all: &mut VecDeque<T>, one: T) {
    if all.len() >= REMEMBERED {
        all.pop_front();
    }
    all.push_back(one);
}

#[cfg(test)]
mod tests;
