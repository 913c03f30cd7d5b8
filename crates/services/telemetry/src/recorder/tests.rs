use std::sync::Arc;
use std::time::Duration;

use tollgate_api::LimitDocument;
use tollgate_limiter::{BucketStatus, Costs};
use tollgate_node::{InlineLimit, KeyedBucket, LimitVerdict, Request, Verdict};
use tollgate_text::redact;

use super::activity::ActivityQuery;
use super::record::Record;
use super::ring::{MAX_BYTES, Ring};
use super::writer::Recorder;

const SECOND_US: i64 = 1_000_000;

fn verdict(name: &str, allowed: bool) -> Verdict {
    let by = vec!["user".to_owned()];
    let document = LimitDocument { name: name.to_owned(), by, requests_per_minute: Some(1), ..Default::default() };
    let limit = Arc::new(tollgate_config::limit_from_document(&document).expect("a valid limit"));
    let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: 1, reset_after_ns: 1 };
    Verdict::new(allowed, vec![LimitVerdict { limit, allowed, status, is_undecided: false, shard: 0 }])
}

fn with_request<T>(user: &str, visit: impl FnOnce(&Request<'_>) -> T) -> T {
    let (labels, costs, max_wait) = (&[("user".into(), user.into())], Costs::of_requests(1), Duration::ZERO);
    visit(&Request {
        prefix: "app",
        endpoint: "e",
        labels,
        costs,
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait,
        reserve: None,
    })
}

fn record(verdict: &Verdict, user: &str, at_s: i64) -> Record {
    with_request(user, |request| verdict.view(|verdict| Record::new(request, verdict, at_s * SECOND_US, 1)))
}

/// Decides one second's requests, which cycle through `users`, and returns the new records.
fn second(recorder: &Recorder, users: &[&str], requests: usize) -> Vec<Record> {
    let (verdict, first) = (verdict("api", true), recorder.snapshot().added);
    for user in users.iter().cycle().take(requests) {
        with_request(user, |request| verdict.view(|verdict| recorder.writer().decided(request, &verdict, 1)));
    }
    recorder.tick(1);
    recorder.snapshot().since(0).filter(|record| record.sequence >= first).cloned().collect()
}

#[test]
fn ordinary_rates_and_bursts_are_recorded_completely() {
    let recorder = Recorder::default();
    assert!(second(&recorder, &["a"], 5).is_empty(), "recording is disabled");
    recorder.enable(1);
    for requests in [1_000, 11_000, 1_000, 3] {
        assert_eq!(second(&recorder, &["a"], requests).len(), requests);
    }
    assert_eq!(recorder.snapshot().extent.sampled_us, 0);
}

#[test]
fn a_flood_is_sampled_evenly_and_complete_recording_resumes() {
    let recorder = Recorder::default();
    recorder.enable(1);
    second(&recorder, &["a"], 65_536);
    let records: Vec<_> = (0..4).flat_map(|_| second(&recorder, &["a", "b"], 65_536)).collect();
    assert!(records.len() < 2_000, "{}", records.len());
    for user in ["a", "b"] {
        let own = records.iter().filter(|record| record.label("user") == Some(user));
        let estimate: u32 = own.map(|record| record.weight).sum();
        // The tolerance is eight standard deviations.
        assert!(estimate.abs_diff(131_072) < 40_000, "{user}: {estimate}");
    }
    assert_ne!(recorder.snapshot().extent.sampled_us, 0);

    second(&recorder, &["a"], 0);
    assert_eq!(Vec::from_iter(second(&recorder, &["c"], 3).iter().map(|record| record.weight)), [1; 3]);
}

#[test]
fn the_ring_is_bounded_in_size_and_age() {
    let (mut ring, large) = (Ring::default(), record(&verdict("api", true), &"ü".repeat(30_000), 7));
    (0..20_000).for_each(|_| ring.push(large.clone()));
    assert!((MAX_BYTES / 2..=MAX_BYTES).contains(&ring.since(0).map(Record::bytes).sum()));
    assert_eq!(ring.extent.dropped_us, 7 * SECOND_US);

    ring.expire(907 * SECOND_US);
    assert_ne!(ring.bytes, 0);
    ring.expire(908 * SECOND_US);
    assert_eq!((ring.bytes, ring.since(0).count()), (0, 0));
}

#[test]
fn a_value_cannot_forge_a_label() {
    assert_eq!(record(&verdict("api", true), "a\0team\0red", 1).label("team"), None);
}

#[test]
fn activity_is_summed_over_nodes_and_ranked_by_denials() {
    let (denied, busy) = (verdict("strict", false), verdict("busy", true));
    let query = ActivityQuery {
        names: [].into(),
        inline: None,
        shared_prefix: "shop".to_owned(),
        steps: 3,
        max_limits: 1,
        max_keys: 1,
    };
    let nodes = [
        vec![record(&denied, "a", 100), record(&denied, "b", 88)],
        vec![record(&denied, "b", 99)],
        vec![record(&busy, "a", 100); 9],
    ];
    let reports = nodes.iter().map(|records| query.summarize(&mut records.iter(), 100 * SECOND_US, 60.0));
    let (limits, is_truncated) = query.merge(reports.collect());

    let [limit] = &limits[..] else { panic!("{limits:?}") };
    assert_eq!((&*limit.name, &limit.series.denied[..], limit.per_second.denied), ("strict", &[1, 0, 2][..], 0.2));
    let keys: Vec<_> = limit.keys.iter().map(|key| (&*key.labels["user"], key.total.denied, key.last_ms)).collect();
    assert_eq!((keys, is_truncated), (vec![("b", 2, 99_000)], true));
}

#[test]
fn a_bucket_that_spans_prefixes_is_reported_once() {
    let mut shared = verdict("api", true);
    Arc::make_mut(&mut shared.limits[0].limit).spans_prefixes = true;
    let query = ActivityQuery {
        names: [].into(),
        inline: None,
        shared_prefix: "shop".to_owned(),
        steps: 1,
        max_limits: 1,
        max_keys: 9,
    };
    let reports = ["a", "b"].map(|prefix| {
        let record = with_request("ann", |request| {
            shared.view(|verdict| Record::new(&Request { prefix, ..*request }, verdict, 1, 1))
        });
        query.summarize(&mut [record].iter(), 1, 1.0)
    });
    let (limits, _) = query.merge(reports.into());
    assert_eq!(Vec::from_iter(limits[0].keys.iter().map(|key| (&*key.prefix, key.total.allowed))), [("shop", 2)]);
}

#[test]
fn keyed_requests_use_no_allowance() {
    let (recorder, verdict) = (Recorder::default(), verdict("api", true));
    recorder.enable(1);
    let limit: InlineLimit = (*verdict.limits[0].limit).clone().into();
    let keyed = &[KeyedBucket::new(&limit, 1, 1)];
    for _ in 0..20_000 {
        with_request("a", |request| {
            verdict.view(|verdict| recorder.writer().decided(&Request { keyed, ..*request }, &verdict, 1))
        });
    }
    assert_eq!((recorder.snapshot().added, second(&recorder, &["a"], 3).len()), (0, 3));
}

#[test]
fn secrets_are_hidden() {
    for (name, value, is_key, is_hidden) in [
        ("user", "tg_0123456789abcdef_0123", true, true),
        ("path", "/a?key=sk-0123456789abcdefghij", false, true),
        ("client", "Bearer 0123456789abcdef", true, true),
        ("X-Api-Key", "abc", false, true),
        ("access_token", "abc", false, true),
        ("session", "abc", true, true),
        ("token", "abc", true, true),
        ("user", "abc", true, false),
        ("token", "abc", false, true),
        ("token", "ghp_0123456789abcdefghij", true, true),
        ("user", "xoxb-0123456789abcdefghij", true, true),
        ("client", "basic dXNlcjpwYXNz", false, true),
        ("x-auth", "abc", false, true),
        ("jwt", "abc", false, true),
        ("path", "/a?b=1&password=c", false, true),
        ("path", "/session?page=2", false, false),
        ("author", "basic plan", false, false),
        ("locale", "sk-SK", false, false),
        ("job", "task-0123456789abcdefghij", false, false),
    ] {
        assert_eq!(redact("search", name, value, is_key) != value, is_hidden, "{name}={value}");
    }
    assert_eq!(redact("llm/messages", "token", "search", true), "search");
}
