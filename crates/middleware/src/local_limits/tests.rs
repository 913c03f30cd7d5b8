//! Tests the local fallback limiter, including how it resumes from reported usage.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tollgate_api::headers::{RATE_LIMIT, RATE_LIMIT_POLICY};

use super::*;

const MAX_BUCKETS: u64 = 100;
const SECOND_NS: i64 = 1_000_000_000;

/// Clocks that both show this time, counted from some day in 2026.
fn clocks(since_start_ns: i64) -> ClockReading {
    let now = 1_790_000_000 * SECOND_NS + since_start_ns;
    ClockReading { mono_ns: now, wall_ns: now, boot: 0 }
}

fn listed(limits: &[Value]) -> ListedLimits {
    serde_json::from_value(json!({"limits": limits})).expect("a list")
}

fn local(limits: &[Value]) -> LocalLimits {
    let mut local = LocalLimits::new(MAX_BUCKETS, clocks(0));
    assert_eq!(local.learn(listed(limits), clocks(0)), BTreeMap::new());
    local
}

fn request(endpoint: &'static str, user: &str) -> AcquireRequest<'static> {
    let labels = BTreeMap::from([("user".to_owned(), user.to_owned())]);
    AcquireRequest { labels: labels.into(), ..AcquireRequest::new(endpoint) }
}

/// Number of the first 50 requests of one user that are allowed at this time.
fn admitted(local: &mut LocalLimits, user: &str, since_start_ns: i64) -> usize {
    let request = request("users", user);
    (0..50).filter(|_| local.decide(&request, Charge::Cost, clocks(since_start_ns)).0.allowed).count()
}

#[test]
fn every_algorithm_is_counted_as_a_node_counts_it() {
    // What is allowed at once, and a second later.
    for (limit, expected) in [
        (json!({"name":"l","rate":5,"per":"1s","burst_limit":10}), (10, 5)),
        (json!({"name":"l","requests_per_minute":60}), (50, 10)),
        (json!({"name":"l","requests_per_minute":60,"burst_limit":60}), (50, 11)),
        (json!({"name":"l","algorithm":"sliding_window","rate":7,"per":"1m"}), (7, 0)),
        (json!({"name":"l","algorithm":"fixed_window","rate":7,"per":"1s"}), (7, 7)),
        (json!({"name":"l","algorithm":"fixed_window","rate":7,"per":"1mo","calendar":"utc"}), (7, 0)),
        (json!({"name":"l","algorithm":"leaky_bucket","rate":5,"per":"1s"}), (1, 1)),
        (json!({"name":"l","algorithm":"concurrency","burst_limit":1}), (1, 0)),
        (json!({"name":"l","rate":0}), (0, 0)),
        (json!({"name":"l","rate":0,"on_unavailable":"allow"}), (0, 0)),
        (json!({"name":"l","algorithm":"concurrency","rate":0}), (0, 0)),
        (json!({"name":"l","algorithm":"concurrency","rate":1,"on_unavailable":"deny"}), (0, 0)),
        (json!({"name":"l","rate":1,"per":"1s","shadow":true}), (50, 50)),
        (json!({"name":"l","rate":1,"per":"1s","on_unavailable":"allow"}), (50, 50)),
        (json!({"name":"l","rate":9,"per":"1s","on_unavailable":"deny"}), (0, 0)),
        (json!({"name":"l","rate":9,"per":"1s","on_unavailable":"error"}), (9, 9)),
        (json!({"name":"l","rate":9,"per":"1s","on_unavailable":"local"}), (9, 9)),
        (json!({"name":"l","rate":1,"per":"1s","unit":"tokens"}), (50, 50)),
        (json!({"name":"l","rate":1,"per":"1s","match":{"endpoint":"orders/*"}}), (50, 50)),
    ] {
        let mut local = local(std::slice::from_ref(&limit));
        let found = (admitted(&mut local, "42", 0), admitted(&mut local, "42", SECOND_NS));
        assert_eq!(found, expected, "{limit}");
    }
}

#[test]
fn each_user_has_a_bucket_and_a_denied_request_charges_no_limit() {
    let mut local =
        local(&[json!({"name":"each","rate":2,"per":"1h","by":["user"]}), json!({"name":"all","rate":5,"per":"1h"})]);
    assert_eq!(["a", "b", "c"].map(|user| admitted(&mut local, user, 0)), [2, 2, 1]);
}

#[test]
fn an_answer_and_its_headers_have_the_form_of_a_nodes() {
    let mut local = local(&[
        json!({"name":"few","rate":1,"per":"10s","by":["user"]}),
        json!({"name":"many","rate":100,"per":"10s"}),
    ]);
    for (allowed, retry_after_ms, states) in
        [(true, 0, r#""few";r=0;t=10, "many";r=99;t=1"#), (false, 10_000, r#""few";r=0;t=10, "many";r=99;t=1"#)]
    {
        let (answer, headers) = local.decide(&request("users", "42"), Charge::Cost, clocks(0));
        assert_eq!((answer.allowed, answer.retry_after_ms), (allowed, Some(retry_after_ms)));
        assert_eq!((answer.remaining, answer.degraded, answer.limits.len()), (Some(0), true, 2));
        assert_eq!(headers[RATE_LIMIT], states);
        assert_eq!(headers[RATE_LIMIT_POLICY], r#""few";q=1;w=10, "many";q=100;w=10"#);
    }

    let (answer, headers) =
        LocalLimits::new(MAX_BUCKETS, clocks(0)).decide(&request("users", "42"), Charge::Cost, clocks(0));
    assert!(answer.allowed && headers.is_empty(), "no limit is known");
}

#[test]
fn limits_that_are_learned_again_keep_what_was_spent() {
    let limit = |name: &str, rate: u64| json!({"name":name,"rate":rate,"per":"1h"});
    let mut local = local(&[limit("kept", 10)]);
    assert_eq!(admitted(&mut local, "42", 0), 10);
    for (limits, expected) in [
        (vec![limit("kept", 10)], 0),
        (vec![limit("kept", 15)], 5),
        (vec![], 50),
        (vec![limit("kept", 10)], 10),
        (vec![limit("other", 3)], 3),
    ] {
        local.learn(listed(&limits), clocks(0));
        assert_eq!(admitted(&mut local, "42", 0), expected, "{limits:?}");
    }
}

#[test]
fn new_callers_are_limited_when_the_shard_is_full() {
    let mut local = local(&[json!({"name":"each","rate":1,"per":"1h","by":["user"]})]);
    for user in 0..=MAX_BUCKETS {
        let (answer, _) = local.decide(&request("users", &user.to_string()), Charge::Cost, clocks(0));
        assert!(answer.allowed, "user {user}");
    }
    assert_eq!(admitted(&mut local, "0", 0), 0, "who has a bucket is limited");
    assert_eq!(admitted(&mut local, "another", 0), 1);
}

#[test]
fn a_sliding_window_holds_when_the_shard_is_full() {
    let mut local = local(&[json!({"name":"l","algorithm":"sliding_window","rate":5,"per":"1m","by":["user"]})]);
    for user in 0..=2 * MAX_BUCKETS {
        local.decide(&request("users", &user.to_string()), Charge::Cost, clocks(0));
    }
    let found = [59, 63].map(|seconds| admitted(&mut local, &(2 * MAX_BUCKETS).to_string(), seconds * SECOND_NS));
    assert!(found[0] == 4 && found[1] <= 1, "{found:?}");
}

#[test]
fn a_guard_denies_until_its_retry_time_and_is_not_a_limit() {
    for (name, others) in [("guard/breaker_open", 0), ("guard/penalty", 50)] {
        let mut local = local(&[]);
        let state = json!({"name":name,"allowed":false,"limit":1,"remaining":0,"shard":0,
            "retry_after_ms":2_000,"reset_after_ms":2_000});
        let trip = RoundTrip { sent_ns: clocks(0).mono_ns, received_ns: clocks(0).mono_ns };
        local.observe(&request("users", "42"), &[serde_json::from_value(state).expect("a state")], trip);
        let found = [("42", 1), ("7", 1), ("42", 2)].map(|(user, at)| admitted(&mut local, user, at * SECOND_NS));
        assert_eq!(found, [0, others, 50], "{name}");
    }
}

#[test]
fn an_inline_limit_has_a_bucket_for_each_endpoint_and_caller() {
    let mut local = local(&[]);
    let mut admitted = |endpoint, user, limit: Value| {
        let limit = serde_json::from_value(limit).expect("a limit");
        let request = AcquireRequest { limit: Some(Box::new(limit)), ..request(endpoint, user) };
        (0..50).filter(|_| local.decide(&request, Charge::Cost, clocks(0)).0.allowed).count()
    };
    for (endpoint, user, limit, expected) in [
        ("users", "a", json!({"rate":3,"per":"1h"}), 3),
        ("users", "a", json!({"rate":3,"per":"1h"}), 0),
        ("users", "a", json!({"rate":5,"per":"1h"}), 2),
        ("users", "a", json!({"rate":5,"per":"60m"}), 0),
        ("users", "a", json!({"rate":5,"per":"1d"}), 5),
        ("users", "a", json!({"rate":5,"per":"1h","name":"other"}), 5),
        ("users", "a", json!({"rate":5,"per":"1h","algorithm":"sliding_window"}), 5),
        ("users", "b", json!({"rate":3,"per":"1h"}), 3),
        ("orders", "a", json!({"rate":3,"per":"1h"}), 3),
        ("users", "c", json!({"rate":0}), 0),
        ("all", "a", json!({"rate":3,"per":"1h","by":["endpoint"]}), 3),
        ("all", "b", json!({"rate":3,"per":"1h","by":["endpoint"]}), 0),
    ] {
        assert_eq!(admitted(endpoint, user, limit.clone()), expected, "{endpoint} {user} {limit}");
    }
}

/// Reports that a user has `remaining` of the 10 units of the limit `l`, in response to a request sent just before time 0.
/// The process keeps the whole bucket as its share.
fn report(local: &mut LocalLimits, user: &str, remaining: u64, (retry_after_ms, reset_after_ms): (Option<u64>, u64)) {
    let state = json!({"name":"l","allowed":retry_after_ms == Some(0),"limit":10,"remaining":remaining,"shard":0,
        "retry_after_ms":retry_after_ms,"reset_after_ms":reset_after_ms});
    let trip = RoundTrip { sent_ns: clocks(-1).mono_ns, received_ns: clocks(0).mono_ns };
    local.observe(&request("users", user), &[serde_json::from_value(state).expect("a state")], trip);
    local.shares = Shares::new(0);
}

/// Processes that have sent the requests of user 42 to a cluster, in the order of `turns`, under 40 a day for each user.
fn processes_after(algorithm: &str, turns: &[usize]) -> Vec<LocalLimits> {
    let limits = [json!({"name":"l","algorithm":algorithm,"rate":40,"per":"1d","by":["user"]})];
    let (mut cluster, request) = (local(&limits), request("users", "42"));
    let mut processes: Vec<_> = (0..=*turns.iter().max().expect("a turn")).map(|_| local(&limits)).collect();
    let trip = RoundTrip { sent_ns: clocks(0).mono_ns, received_ns: clocks(0).mono_ns };
    for turn in turns {
        let (response, _) = cluster.decide(&request, Charge::Cost, clocks(0));
        processes[*turn].observe(&request, &response.limits, trip);
    }
    processes
}

#[test]
fn each_process_continues_at_its_own_share() {
    // Admissions of each process for the same user, who has 20 left, and for a new one.
    for (turns, same, new) in [
        ([0].repeat(20), vec![20], vec![40]),
        ([0, 1].repeat(10), vec![10, 10], vec![20, 20]),
        ([0, 1, 2, 3].repeat(5), vec![5, 5, 5, 5], vec![10, 10, 10, 10]),
        ([0, 0, 0, 1].repeat(5), vec![10, 5], vec![20, 10]),
    ] {
        for algorithm in ["token_bucket", "sliding_window", "fixed_window"] {
            let mut processes = processes_after(algorithm, &turns);
            let mut each = |user: &str| processes.iter_mut().map(|local| admitted(local, user, 0)).collect::<Vec<_>>();
            assert_eq!((&each("42"), &each("7")), (&same, &new), "{algorithm} {turns:?}");
        }
    }
}

#[test]
fn the_fallback_resumes_from_the_reported_usage() {
    // Admissions after 0, 2 and 30 seconds.
    for (algorithm, remaining, times, expected) in [
        ("token_bucket", 3, (Some(0), 7_000), [3, 2, 10]),
        ("token_bucket", 0, (Some(1_000), 10_000), [0, 2, 10]),
        ("token_bucket", 0, (Some(30_000), 39_000), [0, 0, 1]),
        ("token_bucket", 0, (None, 0), [0, 0, 0]),
        ("fixed_window", 3, (Some(0), 10_000), [3, 0, 10]),
        ("sliding_window", 0, (Some(5_000), 10_000), [0, 0, 10]),
        ("concurrency", 0, (Some(5_000), 10_000), [0, 0, 10]),
    ] {
        let limits = [json!({"name":"l","algorithm":algorithm,"rate":10,"per":"10s"})];
        // The response may arrive before the definitions.
        for mut local in [local(&limits), local(&[])] {
            report(&mut local, "another", remaining, times);
            local.learn(listed(&limits), clocks(0));
            let found = [0, 2, 30].map(|seconds| admitted(&mut local, "42", seconds * SECOND_NS));
            assert_eq!(found, expected, "{algorithm} {times:?}");
        }
    }
}

#[test]
fn the_highest_concurrent_usage_holds_even_without_a_definition() {
    let mut local = local(&[]);
    report(&mut local, "42", 2, (Some(0), 8_000));
    report(&mut local, "42", 5, (Some(0), 5_000));
    assert_eq!(admitted(&mut local, "42", 0), 2);
}

#[test]
fn idle_usage_is_evicted_and_an_active_denial_is_not() {
    let mut local = local(&[json!({"name":"l","rate":10,"per":"10s","by":["user"]})]);
    for user in 0..2 * MAX_BUCKETS {
        report(&mut local, &user.to_string(), 0, (Some(1_000), 10_000));
        let (answer, headers) = local.decide(&request("users", "0"), Charge::Cost, clocks(0));
        assert_eq!(answer.retry_after_ms, Some(1_000));
        assert_eq!(headers[RATE_LIMIT], r#""l";r=0;t=1"#);
    }
    assert_eq!(admitted(&mut local, "1", 0), 10);
}

/// Sends requests at random times to a cluster, and from a random one on to the fallback. Returns by how many both together
/// exceeded the limit. Unless `observes`, the fallback starts from a full bucket: a planted bug.
fn excess_across_an_outage(seed: u64, observes: bool) -> u64 {
    let mut random = fastrand::Rng::with_seed(seed);
    let burst = random.u64(2..30);
    let limits = [json!({"name":"l","rate":1,"per":"1s","burst_limit":burst,"by":["user"]})];
    let (mut cluster, mut fallback, request) = (local(&limits), local(&limits), request("users", "42"));
    let (outage, mut now_ns, mut admitted, mut excess) = (random.u32(5..100), 0, 0_u64, 0);

    for step in 0..200 {
        let decider = if step < outage { &mut cluster } else { &mut fallback };
        let (response, _) = decider.decide(&request, Charge::Cost, clocks(now_ns));
        if step < outage && observes {
            let sent_ns = clocks(now_ns).mono_ns;
            fallback.observe(&request, &response.limits, RoundTrip { sent_ns, received_ns: sent_ns });
        }
        admitted += u64::from(response.allowed);
        excess = admitted.saturating_sub(burst + (now_ns / SECOND_NS).unsigned_abs()).max(excess);
        now_ns += random.i64(0..SECOND_NS / 3);
    }
    excess
}

#[test]
fn the_cluster_and_the_fallback_together_stay_within_the_limit() {
    for seed in 0..100 {
        assert_eq!(excess_across_an_outage(seed, true), 0, "seed {seed}");
        assert!(excess_across_an_outage(seed, false) > 0, "seed {seed} misses the planted bug");
    }
}

#[test]
fn networks_routes_exceptions_and_replacements_apply_as_on_a_node() {
    let mut local = local(&[
        json!({"name":"all","rate":"2/hour","by":"user","except":[{"ip":"192.0.2.0/24"},{"endpoint":"/health"}]}),
        json!({"name":"large","rate":"9/hour","match":{"user":["big","both"]},"by":"user","replaces":"all"}),
        json!({"name":"trial","rate":"9/hour","match":{"user":"trial"},"replaces":"all","shadow":true}),
        json!({"name":"ban","rate":0,"match":{"ip":["203.0.113.0/24","2001:db8::/32"]}}),
        json!({"name":"route","rate":"1/hour","match":{"endpoint":"/users/{id}"},"by":"user"}),
    ]);
    for (endpoint, user, ip, expected) in [
        ("search", "a", "198.51.100.1", 2),
        ("search", "b", "192.0.2.200", 50),
        ("health", "c", "198.51.100.1", 50),
        ("search", "big", "198.51.100.1", 9),
        ("search", "trial", "198.51.100.1", 2),
        ("search", "d", "203.0.113.9", 0),
        ("search", "e", "::ffff:203.0.113.9", 0),
        ("search", "f", "2001:DB8::1", 0),
        ("users/_id", "both", "198.51.100.1", 1),
    ] {
        let labels = BTreeMap::from([("user".to_owned(), user.to_owned()), ("ip".to_owned(), ip.to_owned())]);
        let request = AcquireRequest { labels: labels.into(), ..AcquireRequest::new(endpoint) };
        let allowed = (0..50).filter(|_| local.decide(&request, Charge::Cost, clocks(0)).0.allowed);
        assert_eq!(allowed.count(), expected, "{endpoint} {user} {ip}");
    }
}

#[test]
fn an_unreadable_limit_is_reported_once_and_enforced_from_responses() {
    let other = json!({"name":"other","rate":5,"per":"1h","by":["user"]});
    for unreadable in [json!({"name":"l","rate":10,"per":"1h","from_the_future":1}), json!({"name":"l","rate":10})] {
        let (mut local, limits) = (local(&[]), [unreadable, other.clone()]);
        assert!(local.learn(listed(&limits), clocks(0)).keys().eq(["l"]));
        report(&mut local, "42", 3, (Some(0), 3_600_000));

        assert!(local.learn(listed(&limits), clocks(60 * SECOND_NS)).is_empty());
        assert_eq!(["42", "7"].map(|user| admitted(&mut local, user, 60 * SECOND_NS)), [3, 5]);
    }
}
