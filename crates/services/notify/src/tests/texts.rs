//! Tests the rendering of notification templates.

use std::collections::BTreeMap;

use tollgate_alerts::traffic::{TrafficKey, TrafficSummary};
use tollgate_alerts::{Alerts, Content, Digest, Rule, Signal, Status, Thresholds};

use super::{alerts, delivery, every_kind, hostile};
use crate::text::Templates;

fn summary(templates: &[(&str, &str)], content: Content) -> String {
    let templates: BTreeMap<_, _> =
        templates.iter().map(|(rule, template)| ((*rule).to_owned(), (*template).to_owned())).collect();
    Templates::new(&templates).render(&delivery("slack", content), None, None).summary
}

#[test]
fn a_summary_says_in_a_line_what_happened() {
    let summaries: Vec<_> =
        every_kind("slack").into_iter().map(|delivery| summary(&[], delivery.message.content)).collect();
    let expected = [
        "[FIRING] error_rate: 7.2 % of requests without a decision (limit=search)",
        "[FLAPPING] error_rate: 7.2 % of requests without a decision (limit=search)",
        "[RESOLVED] error_rate: was 7.2 % of requests without a decision +3 more",
        "[FIRING] error_rate +3 more",
        "[UNDELIVERED] slack could not be notified of error_rate: returned 404",
        "[DIGEST] 2023-11-13: 1 rule fired, 2 not delivered",
        "[DIGEST] : 0 rules fired",
        "[TEST] Test notification for receiver slack: no action needed",
    ];
    assert_eq!(summaries, expected);
}

#[test]
fn a_template_of_a_rule_is_its_line_and_one_that_fails_is_not() {
    let firing = |labels: &[(&str, &str)]| Content::Alerts(alerts(Status::Firing, labels));
    for (template, expected) in [
        ("{{ rule }} at {{ value }}{{ unit }} of {{ labels.limit }}", "error_rate at 7.2 % of {{ rule }}"),
        ("a\n\n b\t{{ status }}", "a b firing"),
        ("{{ labels.absent }} {{ episode }}", "5"),
        ("{{ alerts | length }}/{{ more }} since {{ since }}", "1/0 since 2023-11-14T22:12:20Z"),
        ("", "[FIRING] error_rate: 7.2 % of requests without a decision (limit={{ rule }})"),
        (
            "{% for i in range(99999) %}x{% endfor %}",
            "[FIRING] error_rate: 7.2 % of requests without a decision (limit={{ rule }})",
        ),
    ] {
        assert_eq!(summary(&[("error_rate", template)], firing(&[("limit", "{{ rule }}")])), expected, "{template}");
    }
    assert_eq!(summary(&[("other", "x")], firing(&[])), "[FIRING] error_rate: 7.2 % of requests without a decision");
}

#[test]
fn a_page_of_html_shows_what_labels_hold_and_does_nothing_of_it() {
    let page = Templates::new(&BTreeMap::new()).render(&hostile("email"), Some("https://a/?b=1&c=\""), None).page;
    assert!(page.contains("&lt;script&gt;") && page.contains("{{ 7 * 7 }}"), "{page}");
    assert!(!page.contains("<script") && !page.contains("evil.example\""), "{page}");
    assert!(page.contains("+990 more"), "{page}");
}

#[test]
fn values_are_written_as_people_do() {
    for (value, expected) in [
        (5.0, "5 %"),
        (7.204, "7.2 %"),
        (0.016, "0.02 %"),
        (1e18, "1000000000000000000.0 %"),
        (f64::INFINITY, "inf"),
        (-0.001, "0 %"),
    ] {
        let mut alerts: Alerts = alerts(Status::Firing, &[]);
        alerts.named[0].value = value;
        let said = summary(&[], Content::Alerts(alerts));
        assert!(said.starts_with(&format!("[FIRING] error_rate: {expected}")), "{said}");
    }
}

#[test]
fn digest_lists_traffic_denials_and_top_keys() {
    let key = |key: &str| TrafficKey { prefix: "app".to_owned(), limit: "api".to_owned(), key: key.to_owned() };
    let (keys, denied_keys) = (vec![(key("user=42"), 70)], vec![(key("user=<b>"), 9)]);
    let traffic = TrafficSummary { observed_ms: 86_399_000, allowed: 90, denied: 9, failed: 1, keys, denied_keys };
    let digest = Content::Digest(Digest { traffic: Some(Box::new(traffic)), ..Digest::default() });
    let text = Templates::new(&BTreeMap::new()).render(&delivery("email", digest), None, None);
    for expected in [
        "Cluster traffic (1d observed): 100 requests\nAllowed: 90\nDenied: 9\nFailed: 1\n",
        "Top keys by requests (estimated):\n• user=42 (limit api, prefix app): 70\n",
        "Top keys by denials (estimated):\n• user=<b> (limit api, prefix app): 9\n",
    ] {
        assert!(text.details.contains(expected), "{}", text.details);
    }
    assert!(text.page.contains("user=&lt;b&gt;"), "{}", text.page);
}

fn alert_of(rule: &str, signal: Signal, value: f64, status: Status) -> Content {
    let mut alerts = Alerts { rule: rule.to_owned(), ..alerts(status, &[]) };
    (alerts.named[0].signal, alerts.named[0].value) = (signal, value);
    Content::Alerts(alerts)
}

#[test]
fn every_built_in_alert_states_its_condition_in_words_in_every_format() {
    let templates = Templates::new(&BTreeMap::new());
    for Rule { name, signal, .. } in Rule::built_in(&Thresholds::default()) {
        for status in [Status::Firing, Status::Resolved] {
            let text = templates.render(&delivery("email", alert_of(&name, signal, 1.0, status)), None, None);
            let (_, condition) = text.summary.split_once(": ").expect("it has a condition");
            assert!(condition.matches(char::is_alphabetic).count() > 10, "{}", text.summary);
            assert!(text.details.contains(condition), "{}", text.details);
            let unescaped = condition.split('\'').next().unwrap_or_default();
            assert!(text.page.contains(&format!("<td>{unescaped}")), "{}", text.page);
        }
    }
}

#[test]
fn mode_alerts_name_the_modes() {
    for (rule, value, status, expected) in [
        (
            "mode_change",
            1.0,
            Status::Firing,
            "switched from normal to reduced mode, which cuts adaptive limits to 50 %",
        ),
        ("mode_emergency", 2.0, Status::Firing, "switched to emergency mode, which cuts adaptive limits to 10 %"),
        ("mode_change", 2.0, Status::Resolved, "was in emergency mode"),
    ] {
        let summary = summary(&[], alert_of(rule, Signal::Mode, value, status));
        assert!(summary.ends_with(&format!("{rule}: {expected}")), "{summary}");
    }
}
