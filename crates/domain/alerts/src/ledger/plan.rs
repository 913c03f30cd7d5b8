//! Plans the notifications that the ledger's current state requires.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Ledger, Standing, Told, Waiting};
use crate::message::{Alerts, Content, MOST_NAMED, Message, Named, Status};
use crate::{Policy, QuotaWarning, Rule, Severity, Signal, Subject};

/// Minimum delay before a receiver is notified of additional alerts of the same rule, in milliseconds.
pub(super) const GROUP_INTERVAL_MS: i64 = 5 * 60_000;

/// How long the budget alerts that were only counted are still named, in milliseconds.
const NAMED_WITHIN_MS: i64 = 30 * 60_000;

/// Interval between reminders for alerts that are still firing, in milliseconds.
pub(super) const REPEAT_INTERVAL_MS: i64 = 4 * 60 * 60_000;

/// Maximum pending messages per receiver. Further messages are deferred, the least urgent longest.
pub(super) const MAX_WAITING: usize = 1_000;

/// Warnings fill at most this much of a receiver's outbox, which leaves room for alerts.
const MAX_WAITING_WARNINGS: usize = MAX_WAITING / 2;

/// Minimum interval between notices about the same failing receiver, in milliseconds.
const TOLD_AGAIN_AFTER_MS: i64 = 60 * 60_000;

impl Ledger {
    /// Returns the notifications that are due, most urgent first.
    #[must_use]
    pub fn plan(&self, rules: &[Rule], policy: &Policy, now_ms: i64) -> Vec<Message> {
        let groups = self.groups(rules, policy, now_ms);
        let over = self.told.iter().filter(|((rule, receiver), told)| {
            let is_grouped = groups.contains_key(&(rule.clone(), receiver.clone()));
            !is_grouped && policy.has(receiver) && !self.still_stands(rule, told)
        });

        let over = over.map(|((_, receiver), told)| (receiver, told.over()));

        // Skip silenced alerts and those notified recently.
        let visible = groups.iter().filter(|(_, group)| !group.visible.is_empty());
        let news = visible.filter_map(|((rule, receiver), group)| {
            let told = self.told.get(&(rule.clone(), receiver.clone()));
            let Some(told) = told else { return Some((receiver, group.in_order_of_news(|_| true).alerts(rule, None))) };
            let is_new = self.is_new_since(told);
            let is_due = told.needs_update(group, &is_new, now_ms);
            is_due.then(|| (receiver, group.in_order_of_news(&is_new).alerts(rule, Some(told))))
        });

        let message = |(receiver, alerts): (&String, Alerts)| Message {
            receiver: receiver.clone(),
            at_ms: now_ms,
            content: Content::Alerts(alerts),
        };

        // Sort by severity, in case the outbox cannot hold all messages.
        let mut messages: Vec<Message> = over.chain(news).map(message).collect();
        messages.sort_by_key(|message| Reverse(message.content.severity()));
        self.with_room(messages)
    }

    /// Returns how many of the leading warnings fit in the outbox, and their messages. A silenced warning has none.
    #[must_use]
    pub fn plan_warnings<'a>(
        &self,
        warnings: impl Iterator<Item = &'a QuotaWarning>,
        policy: &Policy,
        at_ms: i64,
    ) -> (usize, Vec<Message>) {
        let (hidden, mut waiting) = (self.suppressions_at(at_ms), self.waiting_by_receiver());
        let (mut planned, mut messages) = (0, Vec::new());
        for warning in warnings {
            let subject = Subject { rule: QuotaWarning::RULE.to_owned(), labels: warning.routing_labels() };
            let mut receivers = policy.receivers_of_warning(&subject.labels);
            receivers.retain(|_| !hidden.is_hidden(&subject, QuotaWarning::SEVERITY));
            if receivers.iter().any(|receiver| waiting.get(receiver) >= Some(&MAX_WAITING_WARNINGS)) {
                break;
            }
            planned += 1;
            for receiver in receivers {
                *waiting.entry(receiver.clone()).or_default() += 1;
                messages.push(Message { receiver, at_ms, content: Content::QuotaWarning(warning.clone()) });
            }
        }
        (planned, messages)
    }

    fn waiting_by_receiver(&self) -> BTreeMap<String, usize> {
        let mut waiting = BTreeMap::new();
        for Waiting { message, .. } in self.outbox.values() {
            *waiting.entry(message.receiver.clone()).or_default() += 1;
        }
        waiting
    }

    /// Returns the messages that fit in their receiver's outbox. Earlier messages take precedence.
    #[must_use]
    pub fn with_room(&self, messages: Vec<Message>) -> Vec<Message> {
        let mut waiting = self.waiting_by_receiver();
        let has_room = |message: &Message| {
            let waiting = waiting.entry(message.receiver.clone()).or_default();
            *waiting += 1;
            *waiting <= MAX_WAITING
        };
        messages.into_iter().filter(has_room).collect()
    }

    /// True if a notified alert is still firing, but a route change has moved it to other receivers.
    fn still_stands(&self, rule: &str, told: &Told) -> bool {
        told.alerts.named.iter().any(|named| {
            let subject = Subject { rule: rule.to_owned(), labels: named.labels.clone() };
            self.standing.contains_key(&subject)
        })
    }

    /// Returns a test for the alerts that the last notification did not cover.
    ///
    /// A count covers an alert, so that a flood is one message. Each budget has its own owner, and must be named.
    fn is_new_since<'a>(&'a self, told: &'a Told) -> impl Fn(&Visible<'_>) -> bool + 'a {
        let hidden = self.suppressions_at(told.at_ms);
        let last_named = told.alerts.named.iter().map(|named| (named.since_ms, &named.labels)).max();
        move |(subject, standing, severity)| {
            let is_budget = matches!(standing.signal, Signal::BudgetUsed | Signal::BudgetExhausted);
            let is_recent = told.at_ms.saturating_sub(standing.since_ms) < NAMED_WITHIN_MS;
            standing.since_ms > told.at_ms
                || is_budget && is_recent && Some((standing.since_ms, &subject.labels)) > last_named
                || hidden.is_hidden(subject, *severity)
        }
    }

    /// Groups the firing alerts by rule and receiver.
    fn groups(&self, rules: &[Rule], policy: &Policy, now_ms: i64) -> BTreeMap<(String, String), Group<'_>> {
        let rules: BTreeMap<(&str, Signal), &Rule> =
            rules.iter().map(|rule| ((rule.name.as_str(), rule.signal), rule)).collect();

        // Keep the group of a suppressed alert, so that it is not reported as resolved.
        let hidden = self.suppressions_at(now_ms);
        let mut groups: BTreeMap<(String, String), Group<'_>> = BTreeMap::new();
        for (subject, standing) in &self.standing {
            let Some(rule) = rules.get(&(subject.rule.as_str(), standing.signal)) else { continue };
            let is_visible = !hidden.is_hidden(subject, rule.severity);
            for receiver in policy.receivers_of(rule, &subject.labels).1 {
                let group = groups.entry((rule.name.clone(), receiver)).or_default();
                if is_visible {
                    group.visible.push((subject, standing, rule.severity));
                }
            }
        }

        groups
    }

    /// Builds the copies of a message for the `recipients` who lack it. Each is retried by itself, and delays nobody else.
    #[must_use]
    pub fn copies(&self, message: &Message, recipients: &[String]) -> Vec<Message> {
        self.with_room(recipients.iter().map(|recipient| message.copy_for(recipient)).collect())
    }

    /// Builds notices to the other receivers about an undeliverable message. Returns none if that receiver failed
    /// recently, or if the message was itself a notice or a copy for one recipient.
    #[must_use]
    pub fn notices(&self, given_up: &Message, reason: &str, policy: &Policy, at_ms: i64) -> Vec<Message> {
        let Message { receiver, content, .. } = given_up;
        let lately = self.undelivered().rev().take_while(|other| at_ms - other.at_ms < TOLD_AGAIN_AFTER_MS);
        let is_known = lately.into_iter().any(|other| other.message.receiver == *receiver);

        // Notices about failed notices would loop forever between two broken receivers.
        if is_known || matches!(content, Content::Undelivered { .. }) || given_up.destination().1.is_some() {
            return Vec::new();
        }

        let others = policy.receivers.iter().filter(|other| *other != receiver);
        let notice = |other: &String| Message {
            receiver: other.clone(),
            at_ms,
            content: Content::Undelivered {
                receiver: receiver.clone(),
                rule: content.rule().map(str::to_owned),
                reason: reason.to_owned(),
            },
        };

        self.with_room(others.map(notice).collect())
    }
}

/// An alert that is not silenced, with its severity.
type Visible<'a> = (&'a Subject, &'a Standing, Severity);

/// Firing alerts of one rule for one receiver.
#[derive(Debug, Default)]
pub(super) struct Group<'a> {
    pub(super) visible: Vec<Visible<'a>>,
}

impl Group<'_> {
    fn status(&self) -> Status {
        if self.visible.iter().all(|(_, standing, _)| standing.watch.flaps()) {
            Status::Flapping
        } else {
            Status::Firing
        }
    }

    /// Puts the new alerts first, from the oldest, and then the others, from the newest. The newest alert that a message
    /// names therefore shows how far the naming has come.
    fn in_order_of_news(&self, is_new: impl Fn(&Visible<'_>) -> bool) -> Self {
        let mut by_age = self.visible.clone();
        by_age.sort_by_key(|(_, standing, _)| standing.since_ms);
        let (mut visible, known): (Vec<_>, Vec<_>) = by_age.into_iter().partition(is_new);
        visible.extend(known.into_iter().rev());
        Self { visible }
    }

    pub(super) fn alerts(&self, rule: &str, told: Option<&Told>) -> Alerts {
        let named = self.visible.iter().take(MOST_NAMED).map(|(subject, standing, _)| Named {
            labels: subject.labels.clone(),
            signal: standing.signal,
            value: standing.value,
            since_ms: standing.since_ms,
            flaps: standing.watch.flaps(),
        });

        // An episode keeps the start time of its first alert.
        let first_ms = self.visible.iter().map(|(_, standing, _)| standing.since_ms).min().unwrap_or(0);
        Alerts {
            rule: rule.to_owned(),
            severity: self.visible.iter().map(|(.., severity)| *severity).max().unwrap_or(Severity::Info),
            status: self.status(),
            episode: 0,
            since_ms: told.map_or(first_ms, |told| told.alerts.since_ms),
            named: named.collect(),
            more: self.visible.len().saturating_sub(MOST_NAMED) as u64,
        }
    }
}

impl Told {
    /// True if the group needs another notification.
    fn needs_update(&self, group: &Group<'_>, is_new: impl Fn(&Visible<'_>) -> bool, now_ms: i64) -> bool {
        let told_for_ms = now_ms.saturating_sub(self.at_ms);
        self.alerts.status != group.status()
            || told_for_ms >= REPEAT_INTERVAL_MS
            || told_for_ms >= GROUP_INTERVAL_MS && group.visible.iter().any(is_new)
    }

    /// Returns the same alerts, marked as resolved.
    fn over(&self) -> Alerts {
        Alerts { status: Status::Resolved, ..self.alerts.clone() }
    }
}
