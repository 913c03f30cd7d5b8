//! Tests of notification planning, delivery and silences in the ledger.

use super::plan::{GROUP_INTERVAL_MS, MAX_WAITING};
use super::*;
use crate::rule::NODE_DOWN;
use crate::{Labels, MOST_NAMED, Matcher, Policy, Rule, Severity};

const MINUTE_MS: i64 = 60_000;

/// A ledger, and whoever plans.
struct Fixture {
    ledger: Ledger,
    rules: Vec<Rule>,
    policy: Policy,
}

impl Fixture {
    /// Of rules `busy`, told Slack, and `down`, told PagerDuty, both also told the webhook.
    fn new() -> Self {
        let rule = |name: &str, signal, severity, receiver: &str| Rule {
            name: name.to_owned(),
            signal,
            fire: 0.0,
            clear: 0.0,
            fires_after_ms: 0,
            keep_firing_for_ms: 0,
            severity,
            receivers: vec![receiver.to_owned()],
        };
        let rules = vec![
            rule("busy", Signal::Breaches, Severity::Warning, "slack"),
            rule(NODE_DOWN, Signal::NodeDown, Severity::Critical, "pagerduty"),
        ];
        let receivers = ["slack", "pagerduty"].map(str::to_owned).to_vec();
        Self { ledger: Ledger::default(), rules, policy: Policy { receivers, routes: Vec::new() } }
    }

    /// Something of a rule changes on a node; returns what is said of it.
    fn change(&mut self, at_ms: i64, changes: &[(&str, &str, Change)]) -> String {
        let transition = |(rule, node, change): &(&str, &str, Change)| Transition {
            subject: Subject {
                rule: (*rule).to_owned(),
                labels: Labels::from([("node".to_owned(), (*node).to_owned())]),
            },
            change: *change,
            signal: if *rule == "busy" { self.rules[0].signal } else { Signal::NodeDown },
            value: 1.0,
            watch: Watch::default(),
        };
        let transitions: Vec<Transition> = changes.iter().map(transition).collect();
        let mut next = self.ledger.clone();
        let after = self.ledger.advances();
        next.apply(&Entry::Advance { after, at_ms, transitions: transitions.clone(), messages: Vec::new() });
        let messages = next.plan(&self.rules, &self.policy, at_ms);
        let said = messages.iter().map(said).collect::<Vec<_>>().join(", ");
        let advance = Entry::Advance { after, at_ms, transitions, messages };
        assert_eq!([self.ledger.apply(&advance), self.ledger.apply(&advance)], [Applied::Done, Applied::Stale]);
        assert!(self.ledger.plan(&self.rules, &self.policy, at_ms).is_empty(), "what was said is said once");
        said
    }

    fn pass(&mut self, at_ms: i64) -> String {
        self.change(at_ms, &[])
    }

    /// Messages that can be sent now, each as its receiver and rule.
    fn due(&self, now_ms: i64) -> String {
        let due = self
            .ledger
            .due(now_ms, &InheritedAttempts::default())
            .into_iter()
            .filter_map(|number| self.ledger.waiting(number));
        due.map(|waiting| said(&waiting.message)).collect::<Vec<_>>().join(", ")
    }

    /// Claims the next attempt, which nobody else can any more.
    fn claim(&mut self, message: u64) -> u32 {
        let attempt = self.ledger.waiting(message).expect("it waits").attempts + 1;
        let claim = Entry::Claim { message, attempt };
        assert_eq!([self.ledger.apply(&claim), self.ledger.apply(&claim)], [Applied::Done, Applied::Unknown]);
        attempt
    }

    fn deliver(&mut self, now_ms: i64, outcome: RecordedOutcome) {
        let message = self.ledger.due(now_ms, &InheritedAttempts::default())[0];
        let attempt = self.claim(message);
        let receipt = Entry::Receipt { message, attempt, at_ms: now_ms, outcome, messages: Vec::new() };
        assert_eq!(self.ledger.apply(&receipt), Applied::Done);
    }
}

fn said(message: &Message) -> String {
    match &message.content {
        Content::Alerts(alerts) => {
            let named: Vec<&str> =
                alerts.named.iter().flat_map(|named| named.labels.values()).map(String::as_str).collect();
            let more = if alerts.more > 0 { format!("+{}", alerts.more) } else { String::new() };
            format!("{} {} {:?} {}{more}", message.receiver, alerts.rule, alerts.status, named.join("/"))
        }
        Content::Undelivered { receiver, .. } => format!("{} not told {receiver}", message.receiver),
        Content::Digest(digest) => format!("{} digest {}", message.receiver, digest.day),
        Content::QuotaWarning(warning) => format!("{} {}%", message.receiver, warning.percent),
        Content::Test => format!("{} test", message.receiver),
    }
}

use Change::{Fired, Resolved};

#[test]
fn alerts_of_a_rule_are_told_together_at_first_then_what_came_to_them_and_that_all_is_over() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.change(0, &[("busy", "1", Fired), ("busy", "2", Fired)]), "slack busy Firing 1/2");
    assert_eq!(fixture.change(1_000, &[("busy", "3", Fired)]), "", "one message a window");
    assert_eq!(fixture.change(2_000, &[("busy", "1", Resolved)]), "", "not all is over");
    assert_eq!(fixture.pass(GROUP_INTERVAL_MS - 1), "");
    assert_eq!(fixture.pass(GROUP_INTERVAL_MS), "slack busy Firing 3/2");
    assert_eq!(fixture.pass(3 * GROUP_INTERVAL_MS), "", "nothing came to them");
    assert_eq!(fixture.change(3 * GROUP_INTERVAL_MS, &[("busy", "2", Resolved)]), "");
    assert_eq!(fixture.change(4 * GROUP_INTERVAL_MS, &[("busy", "3", Resolved)]), "slack busy Resolved 3/2");
    assert_eq!(fixture.change(4 * GROUP_INTERVAL_MS, &[("busy", "3", Fired)]), "slack busy Firing 3");
    let episodes: Vec<u64> = fixture
        .ledger
        .outbox()
        .filter_map(|(_, waiting)| match &waiting.message.content {
            Content::Alerts(alerts) => Some(alerts.episode),
            Content::Undelivered { .. } | Content::Digest(_) | Content::Test | Content::QuotaWarning(_) => None,
        })
        .collect();
    assert_eq!(episodes, [1, 1, 1, 5], "one number an episode");
}

#[test]
fn what_still_fires_is_told_again_after_four_hours() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired)]);
    assert_eq!(fixture.pass(REPEAT_INTERVAL_MS - 1), "");
    assert_eq!(fixture.pass(REPEAT_INTERVAL_MS), "slack busy Firing 1");
    assert_eq!(fixture.pass(REPEAT_INTERVAL_MS + 1), "");
}

#[test]
fn of_ten_thousand_alerts_at_once_one_message_names_ten() {
    let mut fixture = Fixture::new();
    let names: Vec<String> = (0..10_000).map(|number| format!("{number:05}")).collect();
    let changes: Vec<_> = names.iter().map(|name| ("busy", name.as_str(), Fired)).collect();
    let named = names[..MOST_NAMED].join("/");
    assert_eq!(fixture.change(0, &changes), format!("slack busy Firing {named}+9990"));
    assert_eq!(fixture.pass(GROUP_INTERVAL_MS), "");
    assert!(fixture.change(2 * GROUP_INTERVAL_MS, &[("busy", "late", Fired)]).starts_with("slack busy Firing late/"));
}

#[test]
fn every_budget_is_named_although_a_message_names_ten() {
    let mut fixture = Fixture::new();
    fixture.rules[0].signal = Signal::BudgetUsed;
    let changes: Vec<_> = "a b c d e f g h i j k".split(' ').map(|key| ("busy", key, Fired)).collect();
    assert_eq!(fixture.change(0, &changes), "slack busy Firing a/b/c/d/e/f/g/h/i/j+1");
    assert_eq!(fixture.change(1_000, &[("busy", "l", Fired)]), "");
    assert_eq!(fixture.pass(GROUP_INTERVAL_MS), "slack busy Firing k/l/j/i/h/g/f/e/d/c+2");
    assert_eq!(fixture.pass(2 * GROUP_INTERVAL_MS), "");
}

#[test]
fn a_copy_for_one_recipient_delays_nobody_else_and_never_follows_a_later_update() {
    for (lacking, expected) in [(&["ann".to_owned()][..], "slack:ann busy Firing 1"), (&[], "")] {
        let mut fixture = Fixture::new();
        fixture.change(0, &[("busy", "1", Fired)]);
        fixture.change(1, &[("busy", "1", Resolved)]);
        for recipients in [&["ann".to_owned()][..], lacking] {
            let message = fixture.ledger.due(1, &InheritedAttempts::default())[0];
            let messages = fixture.ledger.copies(&fixture.ledger.outbox[&message].message, recipients);
            let (attempt, outcome) = (fixture.claim(message), RecordedOutcome::Delivered(()));
            fixture.ledger.apply(&Entry::Receipt { message, attempt, at_ms: 1, outcome, messages });
        }
        assert_eq!((fixture.due(1).as_str(), fixture.ledger.outbox.len()), (expected, 2 * lacking.len()));
    }
}

#[test]
fn nobody_is_told_of_what_is_silenced_or_follows_from_a_node_that_is_down() {
    let mut fixture = Fixture::new();
    let silence = |label: &str, value: &str, until_ms| Silence {
        matchers: vec![Matcher { label: label.to_owned(), any_of: vec![value.to_owned()] }],
        from_ms: 0,
        until_ms,
        author: "eve".to_owned(),
        comment: "known".to_owned(),
    };
    let applied = fixture.ledger.apply(&Entry::Silence { silence: silence("node", "1", MINUTE_MS), at_ms: 0 });
    assert_eq!(applied, Applied::Silenced(1));
    assert_eq!(fixture.change(0, &[("busy", "1", Fired), ("busy", "2", Fired)]), "slack busy Firing 2");
    assert_eq!(fixture.change(1_000, &[("busy", "2", Resolved)]), "", "one that is silenced still fires");
    assert_eq!(fixture.pass(MINUTE_MS), "", "the silence is over, and it is told when others would be");
    assert_eq!(fixture.pass(GROUP_INTERVAL_MS), "slack busy Firing 1");
    assert_eq!(fixture.change(GROUP_INTERVAL_MS, &[("busy", "1", Resolved)]), "slack busy Resolved 1");
    let [down, up] = [GROUP_INTERVAL_MS + 1, GROUP_INTERVAL_MS + 2];
    let both = [(NODE_DOWN, "3", Fired), ("busy", "3", Fired)];
    assert_eq!(fixture.change(down, &both), "pagerduty node_down Firing 3");
    let after = fixture.change(up, &[(NODE_DOWN, "3", Resolved)]);
    assert_eq!(after, "pagerduty node_down Resolved 3, slack busy Firing 3");
    let ended = Entry::EndSilence { silence: 1, at_ms: 0 };
    assert_eq!([fixture.ledger.apply(&ended), fixture.ledger.apply(&ended)], [Applied::Done, Applied::Unknown]);
}

#[test]
fn the_most_urgent_is_sent_first_and_an_end_never_before_its_beginning() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired)]);
    fixture.change(1_000, &[("busy", "1", Resolved)]);
    fixture.change(2_000, &[(NODE_DOWN, "2", Fired)]);
    assert_eq!(fixture.due(2_000), "pagerduty node_down Firing 2, slack busy Firing 1");
    fixture.deliver(2_000, RecordedOutcome::Delivered(()));
    let later = RecordedOutcome::Retry(Retry { due_ms: 5_000, may_have_arrived: false, paused_until_ms: None });
    fixture.deliver(2_000, later);
    assert_eq!(fixture.due(4_999), "", "the end waits for the beginning");
    fixture.deliver(5_000, RecordedOutcome::Delivered(()));
    assert_eq!(fixture.due(5_000), "slack busy Resolved 1");
    fixture.deliver(
        5_000,
        RecordedOutcome::Retry(Retry { due_ms: 5_000, may_have_arrived: false, paused_until_ms: Some(9_000) }),
    );
    fixture.change(6_000, &[("busy", "1", Fired)]);
    assert_eq!(fixture.due(8_999), "", "who wants to be left alone is");
    assert_eq!(fixture.due(9_000), "slack busy Resolved 1");
}

#[test]
fn what_is_given_up_is_remembered_and_told_others() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired)]);
    let reason = "no such hook".to_owned();
    let content =
        Content::Undelivered { receiver: "slack".to_owned(), rule: Some("busy".to_owned()), reason: reason.clone() };
    let notice = Message { receiver: "pagerduty".to_owned(), at_ms: 7, content };
    let message = fixture.ledger.due(0, &InheritedAttempts::default())[0];
    let outcome = RecordedOutcome::GivenUp(reason);
    let attempt = fixture.claim(message);
    let receipt = Entry::Receipt { message, attempt, at_ms: 7, outcome, messages: vec![notice] };
    assert_eq!([fixture.ledger.apply(&receipt), fixture.ledger.apply(&receipt)], [Applied::Done, Applied::Unknown]);
    assert_eq!(fixture.due(7), "pagerduty not told slack");
    assert_eq!(fixture.ledger.undelivered().count(), 1);
    assert_eq!(fixture.ledger.apply(&Entry::Claim { message, attempt: 2 }), Applied::Unknown);
}

#[test]
fn a_digest_of_a_day_is_written_once() {
    let mut ledger = Ledger::default();
    let mut write = |day: &str| ledger.apply(&Entry::Digest { day: day.to_owned(), messages: Vec::new() });
    let days = ["2026-11-23", "2026-11-23", "2026-11-22", "2026-11-24"].map(&mut write);
    assert_eq!(days, [Applied::Done, Applied::Stale, Applied::Stale, Applied::Done]);
    assert_eq!(ledger.digested(), Some("2026-11-24"));
}

#[test]
fn a_digest_says_what_fired_since_the_last() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired), ("busy", "2", Fired), (NODE_DOWN, "3", Fired)]);
    fixture.change(1, &[("busy", "1", Resolved)]);
    let said = |ledger: &Ledger| {
        let Digest { day, rules, undelivered, .. } = ledger.digest("2026-11-23");
        let rules = rules.iter().map(|DigestedRule { rule, fired, firing }| format!("{rule} {fired}/{firing}"));
        format!("{day}: {}, {undelivered} undelivered", rules.collect::<Vec<_>>().join(", "))
    };
    assert_eq!(said(&fixture.ledger), "2026-11-23: busy 2/1, node_down 1/1, 0 undelivered");
    fixture.deliver(1, RecordedOutcome::GivenUp("no such hook".to_owned()));
    assert_eq!(said(&fixture.ledger), "2026-11-23: busy 2/1, node_down 1/1, 1 undelivered");
    fixture.ledger.apply(&Entry::Digest { day: "2026-11-23".to_owned(), messages: Vec::new() });
    fixture.change(2, &[("busy", "2", Resolved)]);
    assert_eq!(said(&fixture.ledger), "2026-11-23: node_down 0/1, 0 undelivered");
}

#[test]
fn of_what_has_no_room_the_most_urgent_is_planned_first_and_each_receiver_has_room_of_its_own() {
    let mut fixture = Fixture::new();
    let digest = |_| Message { receiver: "pagerduty".to_owned(), at_ms: 0, content: Content::Test };
    let messages = (0..MAX_WAITING).map(digest).collect();
    fixture.ledger.apply(&Entry::Digest { day: "2026-11-23".to_owned(), messages });
    let both = [("busy", "1", Fired), (NODE_DOWN, "2", Fired)];
    assert_eq!(fixture.change(0, &both), "slack busy Firing 1");
    fixture.deliver(0, RecordedOutcome::Delivered(()));
    fixture.deliver(0, RecordedOutcome::Delivered(()));
    fixture.rules.iter_mut().for_each(|rule| rule.receivers = vec!["pagerduty".to_owned()]);
    assert_eq!(
        fixture.change(1, &[]),
        "pagerduty node_down Firing 2",
        "and slack not that what it was told of is over"
    );
}

#[test]
fn who_is_told_no_more_hears_of_the_end_when_it_comes_and_who_is_gone_hears_nothing() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired), (NODE_DOWN, "2", Fired)]);
    fixture.rules[0].receivers = vec!["webhook".to_owned()];
    fixture.policy.receivers = ["slack", "webhook"].map(str::to_owned).to_vec();
    let others = "slack node_down Firing 2, webhook node_down Firing 2, webhook busy Firing 1";
    assert_eq!(fixture.pass(1), others, "and nothing is said to be over");
    let others = "slack node_down Resolved 2, webhook node_down Resolved 2";
    assert_eq!(fixture.change(2, &[(NODE_DOWN, "2", Resolved)]), others, "pagerduty is not configured any more");
    assert_eq!(fixture.change(3, &[("busy", "1", Resolved)]), "slack busy Resolved 1, webhook busy Resolved 1");
}

#[test]
fn that_an_attempt_arrived_counts_although_another_was_claimed_and_that_it_did_not_counts_no_more() {
    let later = RecordedOutcome::Retry(Retry { due_ms: 0, may_have_arrived: false, paused_until_ms: None });
    for (outcome, applied, waits) in
        [(RecordedOutcome::Delivered(()), Applied::Done, false), (later, Applied::Unknown, true)]
    {
        let mut fixture = Fixture::new();
        fixture.change(0, &[("busy", "1", Fired)]);
        let message = fixture.ledger.due(0, &InheritedAttempts::default())[0];
        let attempt = fixture.claim(message);
        fixture.claim(message);
        let receipt = Entry::Receipt { message, attempt, at_ms: 0, outcome, messages: Vec::new() };
        assert_eq!((fixture.ledger.apply(&receipt), fixture.ledger.waiting(message).is_some()), (applied, waits));
    }
}

#[test]
fn silences_are_bounded_by_their_number_and_their_size_and_those_that_are_over_count_no_more() {
    let silence = |bytes: usize, until_ms| Silence {
        matchers: vec![Matcher { label: "rule".to_owned(), any_of: vec!["a".to_owned()] }],
        from_ms: 0,
        until_ms,
        author: "e".to_owned(),
        comment: "c".repeat(bytes),
    };
    for (bytes, at_most) in [(0, MAX_SILENCES), (MAX_SILENCES_BYTES / 10, 9)] {
        let mut ledger = Ledger::default();
        let mut put = |until_ms, at_ms| ledger.apply(&Entry::Silence { silence: silence(bytes, until_ms), at_ms });
        let held = (0..=at_most).filter(|_| matches!(put(10, 0), Applied::Silenced(_))).count();
        assert_eq!((held, put(10, 0)), (at_most, Applied::TooMany), "of {bytes} bytes each");
        assert_eq!(matches!(put(20, 10), Applied::Silenced(_)), bytes == 0, "their texts are known for a while");
    }
}

#[test]
fn what_waits_is_bounded_and_the_rest_is_planned_when_there_is_room() {
    let mut fixture = Fixture::new();
    let names: Vec<String> = (0..MAX_WAITING + 5).map(|number| format!("r{number}")).collect();
    fixture.rules = names.iter().map(|name| Rule { name: name.clone(), ..fixture.rules[0].clone() }).collect();
    let changes: Vec<_> = names.iter().map(|name| (name.as_str(), "1", Fired)).collect();
    let transition = |(rule, node, change): &(&str, &str, Change)| Transition {
        subject: Subject { rule: (*rule).to_owned(), labels: Labels::from([("node".to_owned(), (*node).to_owned())]) },
        change: *change,
        signal: Signal::Breaches,
        value: 1.0,
        watch: Watch::default(),
    };
    let transitions = changes.iter().map(transition).collect();
    fixture.ledger.apply(&Entry::Advance { after: 0, at_ms: 0, transitions, messages: Vec::new() });
    let messages = fixture.ledger.plan(&fixture.rules, &fixture.policy, 0);
    fixture.ledger.apply(&Entry::Advance { after: 1, at_ms: 0, transitions: Vec::new(), messages });
    assert_eq!(fixture.ledger.outbox().count(), MAX_WAITING);
    assert!(fixture.ledger.plan(&fixture.rules, &fixture.policy, 0).is_empty());
    fixture.deliver(0, RecordedOutcome::Delivered(()));
    assert_eq!(fixture.ledger.plan(&fixture.rules, &fixture.policy, 0).len(), 1);
}

#[test]
fn a_message_may_have_arrived_when_nobody_knows_what_became_of_an_attempt() {
    let later = |may_have_arrived| RecordedOutcome::Retry(Retry { due_ms: 0, may_have_arrived, paused_until_ms: None });
    let cases = [
        ("refused, and known to be", Some(later(false)), false),
        ("not heard of", Some(later(true)), true),
        ("whoever made it was lost", None, true),
    ];
    for (claim, outcome, expected) in cases {
        let mut fixture = Fixture::new();
        fixture.change(0, &[("busy", "1", Fired)]);
        let message = fixture.ledger.due(0, &InheritedAttempts::default())[0];
        match outcome {
            Some(outcome) => fixture.deliver(0, outcome),
            None => drop(fixture.claim(message)),
        }
        fixture.deliver(0, later(false));
        fixture.claim(message);
        assert_eq!(fixture.ledger.waiting(message).map(|waiting| waiting.may_have_arrived), Some(expected), "{claim}");
    }
}

#[test]
fn nothing_of_an_episode_is_sent_before_an_attempt_of_an_earlier_leader_has_ended() {
    let mut fixture = Fixture::new();
    fixture.change(0, &[("busy", "1", Fired)]);
    let beginning = fixture.ledger.due(0, &InheritedAttempts::default())[0];
    fixture.claim(beginning);
    fixture.change(1_000, &[("busy", "1", Resolved), (NODE_DOWN, "2", Fired)]);

    // The next leader begins at 2 s by a clock of its own.
    let inherited = InheritedAttempts::of(&fixture.ledger, 2_000, 30_000);
    let due = |fixture: &Fixture, now_ms| -> Vec<String> {
        let due =
            fixture.ledger.due(now_ms, &inherited).into_iter().filter_map(|number| fixture.ledger.waiting(number));
        due.map(|waiting| said(&waiting.message)).collect()
    };
    assert_eq!(due(&fixture, 31_999), ["pagerduty node_down Firing 2"], "of the other episode nothing is on its way");
    assert_eq!(due(&fixture, 32_000), ["pagerduty node_down Firing 2", "slack busy Firing 1"]);

    // What this leader claims itself it knows the end of.
    let attempt = fixture.claim(beginning);
    assert_eq!(due(&fixture, 2_000), ["pagerduty node_down Firing 2", "slack busy Firing 1"]);
    let receipt = Entry::Receipt {
        message: beginning,
        attempt,
        at_ms: 33_000,
        outcome: RecordedOutcome::Delivered(()),
        messages: Vec::new(),
    };
    assert_eq!(fixture.ledger.apply(&receipt), Applied::Done);
    assert_eq!(due(&fixture, 33_000), ["pagerduty node_down Firing 2", "slack busy Resolved 1"]);
}

#[test]
fn alertmanager_gets_the_firing_alerts_again_every_minute() {
    let mut fixture = Fixture::new();
    fixture.policy.receivers.push(Refreshes::RECEIVER.to_owned());
    let options = crate::AlertOptions { rules: fixture.rules.clone(), policy: fixture.policy.clone(), digest: None };
    let mut refreshes = Refreshes::default();
    let mut nodes = |ledger: &Ledger, now_ms| match refreshes.take_due(ledger, &options, now_ms) {
        Some(Message { content: Content::Alerts(alerts), .. }) => {
            alerts.named.iter().map(|named| named.labels["node"].as_str()).collect()
        }
        _ => String::new(),
    };

    fixture.change(0, &[("busy", "2", Fired), ("busy", "3", Fired)]);
    assert_eq!([MINUTE_MS - 1, MINUTE_MS, MINUTE_MS + 1].map(|at_ms| nodes(&fixture.ledger, at_ms)), ["", "23", ""]);

    let matchers = vec![Matcher { label: "node".to_owned(), any_of: vec!["2".to_owned(), "4".to_owned()] }];
    let silence = Silence { matchers, from_ms: 1, until_ms: i64::MAX, author: String::new(), comment: String::new() };
    fixture.ledger.apply(&Entry::Silence { silence, at_ms: 1 });
    fixture.change(MINUTE_MS, &[("busy", "1", Fired), ("busy", "3", Resolved), ("busy", "4", Fired)]);
    assert_eq!(nodes(&fixture.ledger, 2 * MINUTE_MS), "21", "a silence holds back only alerts that were never sent");

    fixture.change(2 * MINUTE_MS, &["1", "2", "4"].map(|node| ("busy", node, Resolved)));
    assert_eq!(nodes(&fixture.ledger, 3 * MINUTE_MS), "");
    fixture.change(3 * MINUTE_MS, &[("busy", "1", Fired)]);
    assert_eq!(nodes(&fixture.ledger, 4 * MINUTE_MS), "", "the resolution is still pending");
    while fixture.ledger.outbox().count() > 0 {
        fixture.deliver(4 * MINUTE_MS, RecordedOutcome::Delivered(()));
    }
    assert_eq!(nodes(&fixture.ledger, 4 * MINUTE_MS), "1");
}
