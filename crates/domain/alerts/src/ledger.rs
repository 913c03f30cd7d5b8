//! A cluster's replicated alert state: firing alerts, sent notifications and the outbox.
//!
//! Notifications are planned from the current state, not from transitions. A new leader therefore plans lost
//! notifications again, but not committed ones. The leader commits a claim before each delivery attempt and a receipt
//! after it, so its successor knows which messages may be duplicates.

mod entry;
mod inherited;
mod plan;
mod refreshes;
mod suppressions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

pub use entry::{Applied, Entry};
pub use inherited::InheritedAttempts;
pub use refreshes::Refreshes;
pub use suppressions::Suppressions;

use crate::message::{Alerts, Content, Digest, DigestedRule, Message, Status};
use crate::{Change, RecordedOutcome, Retry, Signal, Silence, Subject, Transition, Watch};
use plan::REPEAT_INTERVAL_MS;

/// Maximum backoff that a receiver can request, in milliseconds.
const LONGEST_PAUSE_MS: i64 = 24 * 60 * 60_000;

/// Maximum length of the histories of resolved alerts and undelivered messages.
const REMEMBERED: usize = 1_000;

/// Maximum number of active and scheduled silences.
pub const MAX_SILENCES: usize = 1_000;

/// Maximum total size of all stored silences, including expired ones.
pub const MAX_SILENCES_BYTES: usize = 1 << 20;

/// A cluster's replicated alert state. Times are Unix milliseconds, taken from the log entries.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Ledger {
    standing: BTreeMap<Subject, Standing>,
    over: VecDeque<Over>,
    /// The last notification per rule and receiver, retained until its alerts resolve.
    told: BTreeMap<(String, String), Told>,
    outbox: BTreeMap<u64, Waiting>,
    /// The last ID assigned to a message, silence or episode.
    next: u64,
    silences: BTreeMap<u64, Silence>,
    /// End of the backoff that each receiver requested.
    paused_until_ms: BTreeMap<String, i64>,
    undelivered: VecDeque<Undelivered>,
    /// Date of the last digest.
    digested: Option<String>,
    /// Alerts fired since the last digest, by rule.
    fired: BTreeMap<String, u64>,
    /// Permanent delivery failures since the last digest.
    given_up: u64,
    /// The latest time of an advance or a receipt.
    latest_ms: i64,
    /// Number of applied `Advance` entries.
    advances: u64,
}

/// A firing or flapping alert.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Standing {
    /// The alert's evaluation state.
    pub watch: Watch,
    /// The signal that the rule evaluates.
    pub signal: Signal,
    /// The signal value at the last transition.
    pub value: f64,
    /// When the alert fired, in Unix milliseconds.
    pub since_ms: i64,
}

/// A resolved alert.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Over {
    /// The alert's rule and labels.
    pub subject: Subject,
    /// When the alert fired.
    pub from_ms: i64,
    /// When the alert resolved.
    pub until_ms: i64,
}

/// Last message to a receiver about a rule, with its time.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct Told {
    at_ms: i64,
    alerts: Alerts,
}

/// A pending message in the outbox.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Waiting {
    /// The message.
    pub message: Message,
    /// Number of delivery attempts claimed so far.
    pub attempts: u32,
    /// True if an attempt is in flight: it has a claim but no receipt.
    pub is_under_way: bool,
    /// True if an earlier attempt may have succeeded: its response was lost, or its leader failed.
    pub may_have_arrived: bool,
    /// Earliest time of the next attempt, in Unix milliseconds.
    pub due_ms: i64,
}

impl Waiting {
    /// Returns the number of attempts that have ended without a delivery.
    #[must_use]
    pub fn failed_attempts(&self) -> u32 {
        self.attempts.saturating_sub(self.is_under_way.into())
    }
}

/// A message whose delivery failed permanently.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Undelivered {
    /// The message.
    pub message: Message,
    /// When delivery was abandoned, in Unix milliseconds.
    pub at_ms: i64,
    /// Human-readable reason for the failure.
    pub reason: String,
}

impl Ledger {
    /// Applies a log entry.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        self.latest_ms = entry.at_ms().map_or(self.latest_ms, |at_ms| at_ms.max(self.latest_ms));
        let applied = self.apply_entry(entry);
        self.assert_consistent();
        applied
    }

    /// Asserts the invariants that hold between entries.
    fn assert_consistent(&self) {
        debug_assert!(self.over.len() <= REMEMBERED, "{} ended alerts are remembered", self.over.len());
        debug_assert!(self.undelivered.len() <= REMEMBERED, "{} lost messages are remembered", self.undelivered.len());
        debug_assert!(
            self.outbox.last_key_value().is_none_or(|(last, _)| *last <= self.next),
            "a message number would be reused"
        );
        debug_assert!(
            self.outbox.values().all(|waiting| !waiting.is_under_way || waiting.attempts > 0),
            "a delivery attempt is in flight without a claim"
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
            // ISO dates sort chronologically.
            Entry::Digest { day, .. } if self.digested.as_ref() >= Some(day) => Applied::Stale,
            Entry::Digest { day, messages } => {
                self.digested = Some(day.clone());
                (self.fired, self.given_up) = (BTreeMap::new(), 0);
                self.write(messages);
                Applied::Done
            }
        }
    }

    /// The time of the latest advance or receipt, in Unix milliseconds. The next one must not be earlier.
    #[must_use]
    pub fn latest_ms(&self) -> i64 {
        self.latest_ms
    }

    /// Returns the number of applied `Advance` entries. The next one must use it as `after`.
    #[must_use]
    pub fn advances(&self) -> u64 {
        self.advances
    }

    /// Estimates the serialized size in bytes.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        /// Covers an alert's names, labels and values.
        const BYTES_PER_ALERT: usize = 256;
        /// Covers a message that lists ten alerts.
        const BYTES_PER_MESSAGE: usize = 2_048;
        let silences: usize = self.silences.values().map(Silence::bytes).sum();
        let alerts = self.standing.len() + self.over.len();
        let messages = self.outbox.len() + self.told.len() + self.undelivered.len();
        alerts * BYTES_PER_ALERT + messages * BYTES_PER_MESSAGE + silences
    }

    /// Returns the firing alerts and their states.
    pub fn standing(&self) -> impl Iterator<Item = (&Subject, &Standing)> {
        self.standing.iter()
    }

    /// Returns recently resolved alerts, oldest first.
    pub fn over(&self) -> impl DoubleEndedIterator<Item = &Over> {
        self.over.iter()
    }

    /// Returns recent undeliverable messages, oldest first.
    pub fn undelivered(&self) -> impl DoubleEndedIterator<Item = &Undelivered> {
        self.undelivered.iter()
    }

    /// Returns the pending messages and their IDs.
    pub fn outbox(&self) -> impl Iterator<Item = (u64, &Waiting)> {
        self.outbox.iter().map(|(number, waiting)| (*number, waiting))
    }

    /// Returns the message with this ID, if it is still pending.
    #[must_use]
    pub fn waiting(&self, message: u64) -> Option<&Waiting> {
        self.outbox.get(&message)
    }

    /// Returns the silences that are active or scheduled at `at_ms`, with their IDs.
    pub fn silences(&self, at_ms: i64) -> impl Iterator<Item = (u64, &Silence)> {
        self.silences
            .iter()
            .filter(move |(_, silence)| silence.until_ms > at_ms)
            .map(|(number, silence)| (*number, silence))
    }

    /// Returns the date of the last digest, such as `2026-11-23`.
    #[must_use]
    pub fn digested(&self) -> Option<&str> {
        self.digested.as_deref()
    }

    /// Returns the messages that are ready to send, most urgent first.
    ///
    /// Only the oldest message per receiver and rule qualifies, so a resolution never overtakes its alert. Messages
    /// with an `inherited` attempt that may still be in flight are excluded.
    #[must_use]
    pub fn due(&self, now_ms: i64, inherited: &InheritedAttempts) -> Vec<u64> {
        let mut begun = BTreeSet::new();
        let firsts = self.outbox.iter().filter(|(_, waiting)| match &waiting.message.content {
            Content::Alerts(alerts) => begun.insert((waiting.message.receiver.as_str(), alerts.rule.as_str())),
            Content::Undelivered { .. } | Content::Digest(_) | Content::Test | Content::QuotaWarning(_) => true,
        });
        let is_left_alone = |receiver: &str| self.paused_until_ms.get(receiver).is_some_and(|until| now_ms < *until);
        let due = firsts.filter(|(_, waiting)| waiting.due_ms <= now_ms && !is_left_alone(&waiting.message.receiver));
        let due = due.filter(|(number, waiting)| !inherited.may_arrive(**number, waiting, now_ms));
        let mut due: Vec<_> = due.map(|(number, waiting)| (waiting.message.content.severity(), *number)).collect();
        due.sort_by_key(|(severity, number)| (Reverse(*severity), *number));
        due.into_iter().map(|(_, number)| number).collect()
    }

    /// Builds the digest for `day` from the events since the last digest.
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
        Digest {
            day: day.to_owned(),
            rules: rules.into_iter().map(digested).collect(),
            undelivered: self.given_up,
            traffic: None,
        }
    }

    fn change(&mut self, transition: &Transition, at_ms: i64) {
        let Transition { subject, change, signal, value, watch } = transition;
        let before = self.standing.remove(subject);
        let since_ms = before.as_ref().map_or(at_ms, |standing| standing.since_ms);

        // A flapping alert counts as having fired once.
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

    /// Adds messages to the outbox and records the last notification per rule and receiver.
    pub fn write(&mut self, messages: &[Message]) {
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

            self.enqueue(message);
        }
    }

    fn enqueue(&mut self, message: Message) {
        let number = self.number();
        self.outbox.insert(
            number,
            Waiting { due_ms: message.at_ms, message, attempts: 0, is_under_way: false, may_have_arrived: false },
        );
    }

    /// Drops the earlier updates on a rule that wait for recipients who have now received a later one.
    fn drop_outdated_copies(&mut self, delivered: &Message, new_copies: &[Message]) {
        let Content::Alerts(latest) = &delivered.content else { return };
        self.outbox.retain(|_, Waiting { message, .. }| {
            let is_copy = matches!(message.destination(), (name, Some(_)) if name == delivered.receiver);
            let is_outdated =
                is_copy && matches!(&message.content, Content::Alerts(alerts) if alerts.rule == latest.rule);
            !is_outdated || new_copies.iter().any(|copy| copy.receiver == message.receiver)
        });
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn claim(&mut self, message: u64, attempt: u32) -> Applied {
        let is_next = |waiting: &&mut Waiting| waiting.attempts.checked_add(1) == Some(attempt);
        let Some(waiting) = self.outbox.get_mut(&message).filter(is_next) else { return Applied::Unknown };

        // An attempt without a receipt means that its leader failed, so the outcome is unknown.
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
        // A late success of an earlier attempt still completes the delivery.
        let has_arrived = *outcome == RecordedOutcome::Delivered(());
        let counts = |waiting: &&mut Waiting| waiting.attempts == attempt || has_arrived && attempt < waiting.attempts;
        let Some(waiting) = self.outbox.get_mut(&message).filter(counts) else { return Applied::Unknown };
        match outcome {
            RecordedOutcome::Delivered(()) => {
                if let Some(Waiting { message: delivered, .. }) = self.outbox.remove(&message) {
                    self.drop_outdated_copies(&delivered, messages);
                }
                messages.iter().for_each(|copy| self.enqueue(copy.clone()));
            }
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
        // Retain expired silences for one repeat interval, to know which alerts the last notification omitted.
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

/// Appends an item, evicting the oldest if the history is full.
fn remember<T>(all: &mut VecDeque<T>, one: T) {
    if all.len() >= REMEMBERED {
        all.pop_front();
    }
    all.push_back(one);
}

#[cfg(test)]
mod tests;
