//! Tests of the metrics that a node exports.

use tollgate_limiter::LimitName;
use tollgate_limiter::{BucketStatus, Costs, Limit, Pattern, Selector};
use tollgate_node::LimitVerdict;

use super::*;
use tollgate_config::limit_from_tier;

const GAUGES: ScrapedGauges = ScrapedGauges {
    buckets: 1,
    bucket_bytes: 60,
    is_full: false,
    limits: 2,
    shards_led: 3,
    store_healthy: true,
    last_backup_ms: None,
    is_paused: false,
};

/// A limit on the requests of which a label has one of these values.
fn limit(name: &str, label: &str, values: &[&str], shadow: bool) -> Limit {
    let any_of = values.iter().map(|value| Pattern::new(*value)).collect();
    let tier = tollgate_api::TierDocument { requests_per_minute: 1, burst_limit: None };
    let limit = limit_from_tier(name, &tier).expect("a legal limit");
    Limit { selectors: vec![Selector { label: label.to_owned(), any_of }], shadow, ..limit }
}

fn limits(limits: impl IntoIterator<Item = Limit>) -> Limits {
    let mut all = Limits::default();
    limits.into_iter().for_each(|limit| all.put(limit));
    all
}

fn sample_limits() -> Limits {
    limits([
        limit("pro", "tier", &["pro", "gold*"], false),
        limit("search", "endpoint", &["search", "reports/*"], false),
    ])
}

/// Verdicts of limits, by name: whether each lets the request pass, and whether it is in shadow.
fn verdict(limits: &[(&str, bool, bool)]) -> Verdict {
    let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: 1, reset_after_ns: 1 };
    let said = |(name, allowed, shadow): &(&str, bool, bool)| LimitVerdict {
        limit: Arc::new(limit(name, "tier", &["pro"], *shadow)),
        allowed: *allowed,
        status,
        is_undecided: false,
        shard: 0,
    };
    let allowed = limits.iter().all(|(_, allowed, shadow)| *allowed || *shadow);
    Verdict::new(allowed, limits.iter().map(said).collect())
}

fn decide(telemetry: &Telemetry, endpoint: &str, tier: &str, verdict: &Verdict) {
    let labels = [("tier".into(), tier.into()), ("user".into(), "42".into())];
    let request = Request {
        prefix: "app",
        endpoint,
        labels: &labels,
        costs: Costs::of_requests(3),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve: None,
    };
    telemetry.decided(verdict, &request, Duration::from_micros(40));
}

fn check(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|found| found == *line), "{line} is missing in\n{text}");
    }
}

#[test]
fn what_is_known_is_there_from_the_start_with_0() {
    let telemetry = Telemetry::new(true);
    telemetry.know(&sample_limits());
    let text = telemetry.render(&GAUGES);
    check(
        &text,
        &[
            r#"rate_limiter_tokens_consumed{tier="pro"} 0"#,
            r#"rate_limiter_breaches{tier="other"} 0"#,
            "redis_operation_latency_ms 0",
            r#"tollgate_requests_total{outcome="unavailable"} 0"#,
            r#"tollgate_endpoint_requests_total{endpoint="search",outcome="failed"} 0"#,
            r#"tollgate_endpoint_decision_seconds_count{endpoint="other"} 0"#,
            r#"tollgate_label_values_folded_total{label="endpoint"} 0"#,
            r#"tollgate_batches_total{outcome="partial"} 0"#,
            r#"tollgate_batch_size_bucket{le="1024"} 0"#,
            "tollgate_store_write_seconds_count 0",
            "tollgate_breaker_trips_total 0",
            r#"tollgate_alerts_firing{severity="critical"} 0"#,
            r#"tollgate_alert_messages_total{receiver="pagerduty",outcome="given_up"} 0"#,
            "tollgate_alerts_overlooked_total 0",
            "tollgate_store_healthy 1",
        ],
    );
    assert!(!text.contains('*') && !text.contains("gold"), "{text}");
}

#[test]
fn a_tier_that_needs_escaping_has_its_own_series() {
    let telemetry = Telemetry::new(false);
    telemetry.know(&limits([limit("odd", "tier", &[r#"g"2\"#], false)]));
    decide(&telemetry, "search", r#"g"2\"#, &verdict(&[("odd", false, false)]));
    check(&telemetry.render(&GAUGES), &[r#"tollgate_breaches_total{tier="g\"2\\"} 1"#]);
}

#[test]
fn every_alert_threshold_is_a_bound() {
    let text = Telemetry::new(true).render(&GAUGES);
    for bound in ["0.000025", "0.1", "0.5", "1"] {
        check(&text, &[&format!("tollgate_decision_seconds_bucket{{le=\"{bound}\"}} 0")]);
    }
}

#[test]
fn the_older_names_can_be_left_out() {
    let telemetry = Telemetry::new(false);
    telemetry.know(&sample_limits());
    decide(&telemetry, "search", "pro", &verdict(&[]));
    let text = telemetry.render(&GAUGES);
    assert!(!text.contains("rate_limiter_") && !text.contains("redis_operation"), "{text}");
    check(&text, &[r#"tollgate_requests_total{outcome="allowed"} 1"#]);
}

#[test]
fn a_decision_is_counted_wherever_it_belongs() {
    let telemetry = Telemetry::new(true);
    telemetry.know(&sample_limits());
    decide(&telemetry, "search", "pro", &verdict(&[("pro", true, false), ("new", false, true)]));
    decide(&telemetry, "reports/daily", "gold-1", &verdict(&[("pro", false, false)]));
    telemetry.refused("search", &AcquireError::Unavailable);
    telemetry.refused("search", &AcquireError::NoRoom);
    telemetry.invalid();
    check(
        &telemetry.render(&GAUGES),
        &[
            r#"rate_limiter_tokens_consumed{tier="pro"} 3"#,
            r#"rate_limiter_breaches{tier="other"} 1"#,
            r#"tollgate_requests_total{outcome="allowed"} 1"#,
            r#"tollgate_requests_total{outcome="denied"} 1"#,
            r#"tollgate_requests_total{outcome="no_room"} 1"#,
            r#"tollgate_requests_total{outcome="invalid"} 1"#,
            r#"tollgate_endpoint_requests_total{endpoint="search",outcome="allowed"} 1"#,
            r#"tollgate_endpoint_requests_total{endpoint="search",outcome="failed"} 2"#,
            r#"tollgate_endpoint_requests_total{endpoint="other",outcome="denied"} 1"#,
            "tollgate_shadow_denials_total 1",
            r#"tollgate_decision_seconds_bucket{le="0.000025"} 0"#,
            r#"tollgate_decision_seconds_bucket{le="0.00005"} 2"#,
            "tollgate_decision_seconds_sum 0.00008",
        ],
    );
    let denied = telemetry.denials.take();
    assert_eq!(denied.limits, [("pro".to_owned(), 1)].into());
    assert_eq!(denied.keys[0].key, "42");
}

#[test]
fn a_label_has_200_values_at_most_and_says_how_many_it_lacks() {
    let named = |range: std::ops::Range<usize>| {
        let values: Vec<_> = range.map(|number| format!("e{number:03}")).collect();
        let values: Vec<_> = values.iter().map(String::as_str).collect();
        limit("all", "endpoint", &values, false)
    };
    let telemetry = Telemetry::new(true);
    let mut all = limits([named(0..150)]);
    telemetry.know(&all);
    all.put(named(100..300));
    telemetry.know(&all);
    telemetry.know(&all);
    let text = telemetry.render(&GAUGES);
    check(
        &text,
        &[
            r#"tollgate_label_values_folded_total{label="endpoint"} 100"#,
            r#"tollgate_label_values_folded_total{label="tier"} 0"#,
            r#"tollgate_endpoint_requests_total{endpoint="e000",outcome="denied"} 0"#,
        ],
    );
    assert_eq!(telemetry.endpoints().len(), 201);
    assert!(!text.contains("e200"));
}

#[test]
fn a_step_on_counters_is_exported_with_its_own_outcome_and_endpoint() {
    let telemetry = Telemetry::new(true);
    telemetry.step_completed(Duration::from_micros(40));
    telemetry.step_failed(&AcquireError::NoQuorum);
    check(
        &telemetry.render(&GAUGES),
        &[
            r#"tollgate_requests_total{outcome="allowed"} 0"#,
            r#"tollgate_requests_total{outcome="counted"} 1"#,
            r#"tollgate_requests_total{outcome="unavailable"} 1"#,
            r#"tollgate_endpoint_requests_total{endpoint="(counters)",outcome="counted"} 1"#,
            r#"tollgate_endpoint_requests_total{endpoint="(counters)",outcome="failed"} 1"#,
            "tollgate_decision_seconds_count 1",
            "tollgate_degraded_total 1",
        ],
    );
}

#[test]
fn no_request_adds_a_series() {
    let telemetry = Telemetry::new(true);
    telemetry.know(&sample_limits());
    let series = |telemetry: &Telemetry| telemetry.render(&GAUGES).lines().count();
    let before = series(&telemetry);
    for number in 0..10_000 {
        let text = format!("x{number}");
        decide(&telemetry, &text, &text, &verdict(&[(&text, number % 2 == 0, false)]));
    }
    assert_eq!(series(&telemetry), before);
}

#[test]
fn a_subscriber_is_served_by_what_it_loses_from_the_start() {
    let telemetry = Telemetry::new(true);
    drop(telemetry.subscribe("alerts"));
    check(&telemetry.render(&GAUGES), &[r#"tollgate_samples_dropped_total{subscriber="alerts"} 0"#]);
}

#[test]
fn a_provider_limit_that_is_no_longer_measured_has_no_series() {
    let telemetry = Telemetry::new(true);
    telemetry.provider_limits.show(vec![(LimitName::of_provider("p", "rpm").expect("a valid name"), 0.5)]);
    check(&telemetry.render(&GAUGES), &[r#"tollgate_provider_limit_utilization{provider="p",limit="rpm"} 0.5"#]);

    telemetry.provider_limits.show(Vec::new());
    assert!(!telemetry.render(&GAUGES).contains("tollgate_provider_limit_utilization"));
}

#[test]
fn durations_are_exported_in_seconds() {
    let telemetry = Telemetry::new(true);
    telemetry.on(Event::Committed { shard: 0, took_ns: 50_000 });
    telemetry.on(Event::Stored { group: 0, took_ns: 2_000_000_000 });
    telemetry.job_event("q", JobEvent::AttemptEnded(100));
    telemetry.job_event("q", JobEvent::MessageEnded(86_400_000));
    check(
        &telemetry.render(&GAUGES),
        &[
            r#"tollgate_commit_seconds_bucket{le="0.000025"} 0"#,
            r#"tollgate_commit_seconds_bucket{le="0.00005"} 1"#,
            "tollgate_store_write_seconds_sum 2",
            r#"tollgate_jobs_attempt_duration_seconds_bucket{queue="q",le="0.1"} 1"#,
            r#"tollgate_jobs_message_duration_seconds_bucket{queue="q",le="21600"} 0"#,
            r#"tollgate_jobs_message_duration_seconds_bucket{queue="q",le="86400"} 1"#,
        ],
    );
}

fn record_requests(telemetry: &Telemetry) {
    let values: Vec<_> = (0..=200).map(|number| number.to_string()).collect();
    telemetry.know_one(&limit("many", "tier", &values.iter().map(String::as_str).collect::<Vec<_>>(), false));
    decide(telemetry, "search", "pro", &verdict(&[("shadow", false, true)]));
    decide(telemetry, "search", "pro", &Verdict { degraded: true, ..verdict(&[("pro", false, false)]) });
    let (costs, max_wait) = (Costs::of_requests(1), Duration::ZERO);
    let request = Request {
        prefix: "app",
        endpoint: "e",
        labels: &[],
        costs,
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait,
        reserve: None,
    };
    telemetry.slice_granted(&request, 1, 1);
    telemetry.batch(BatchOutcome::Partial, 1, 0.5);
    telemetry.batch_reported(1, 1, 1);
    telemetry.llm_account("p", Some("no_credit"));
    telemetry.llm_call(&LlmCall {
        provider: "p",
        model: "m",
        is_answered: true,
        outcome: "answered",
        input_tokens: 1,
        output_tokens: 1,
        tokens_saved: 0,
        cost_micros: 1,
        is_slow: Some(true),
    });
}

fn record_cluster(telemetry: &Telemetry) {
    use tollgate_node::{ClusterStatus, Duty, NodeStatus, ShardStatus};

    for event in [
        Event::Committed { shard: 0, took_ns: 1 },
        Event::Stored { group: 0, took_ns: 1 },
        Event::ShardMoved { shard: 0 },
        Event::Forwarded { shard: 0 },
        Event::DenialRecalled { shard: 0 },
        Event::TookOver { shard: 0, leadership: 1 },
        Event::ClockLate { shard: 0 },
        Event::ActorRestarted { shard: 0 },
        Event::GroupFailed { group: 0 },
        Event::SnapshotSaved { group: 0, bytes: 1 },
        Event::AlertSubjectsSkipped { subjects: 1 },
        Event::Delivering { message: 1, outcome: DeliveryOutcome::GivenUp(()) },
    ] {
        telemetry.on(event);
    }
    let nodes = vec![NodeStatus {
        id: 1,
        http: None,
        peer: String::new(),
        alive: true,
        leads: 0,
        duty: Duty::Serving,
        location: tollgate_node::Location::default(),
    }];
    let shards = vec![ShardStatus { id: 0, leader: None, leads: false, replicas: Vec::new(), term: 1, running: true }];
    let (leader, is_paused) = (Some(1), false);
    let status = ClusterStatus { nodes, shards, leader, term: 1, has_lease: true, ready: true, is_paused };
    telemetry.cluster.show(1, &status);
    telemetry.cluster.show_timeouts(Some(Duration::from_millis(80)), Duration::from_secs(1));
    telemetry.cluster.show_disk(&tollgate_alerts::sample::Disk { has_failed: false, fill: Some(0.5) });
}

async fn record_services(telemetry: &Telemetry) {
    telemetry.queue(1, 2);
    telemetry.breakers(BreakerState::Open, 1);
    telemetry.mode(Mode::Reduced);
    telemetry.fallback(true);
    telemetry.redis_answered(Duration::from_millis(1));
    telemetry.redis_failed();
    telemetry.redis_dropped(1);
    telemetry.alerts_firing(Severity::Info, 1);
    telemetry.alert_message(ReceiverKind::Slack, DeliveryOutcome::Delivered(()));
    telemetry.alert_messages_waiting(1);
    telemetry.job_attempt("q", JobOutcome::Answered);
    for event in
        [JobEvent::AttemptEnded(1), JobEvent::MessageEnded(1), JobEvent::BatchCompleted, JobEvent::WebhookFailed]
    {
        telemetry.job_event("q", event);
    }
    telemetry.provider_limits.show(vec![(LimitName::of_provider("p", "rpm").expect("a valid name"), 0.5)]);
    for failed in 0..2 {
        telemetry.job_queues(
            &[("q".to_owned(), JobLoad { failed, is_ready: true, has_trouble: true, ..JobLoad::default() })].into(),
        );
        tokio::time::advance(Duration::from_secs(1)).await;
    }

    let mut slow = telemetry.subscribe("slow");
    (0..100).for_each(|second| telemetry.tell(second, Sample::default(), &Requests::default()));
    slow.next().await;
}

fn record_protocols(telemetry: &Telemetry) -> OpenConnection {
    telemetry.protocols().requests(Front::Resp, 1);
    telemetry.protocols().error(Front::Rls, FrontError::Unauthorized);
    let client = RedisClient { address: [10, 0, 0, 1].into(), name: b"n", lib_name: b"l", token: Some("t") };
    telemetry.rejected_commands().record("zadd", RejectionReason::Unsupported, &client);
    telemetry.rls_rule("d", "r").count(RuleHits {
        total: 2,
        within_limit: 1,
        near_limit: 1,
        over_limit: 1,
        shadow_mode: 1,
    });
    telemetry.rls_rule("d", "r.s");
    let calls = telemetry.rls_calls();
    drop(calls.begin());
    calls.failed(FrontError::Unavailable);
    calls.shadowed();
    calls.domain_not_found(1);
    telemetry.rls_rules_loaded(true);
    telemetry.rls_rules_loaded(false);
    telemetry.connections("http").handshake_failed();
    telemetry.connections("http").opened(true)
}

/// Renders the metrics after a call of every recorder.
async fn all_metrics() -> String {
    let telemetry = Telemetry::new(true);
    record_requests(&telemetry);
    record_cluster(&telemetry);
    record_services(&telemetry).await;
    let _connection = record_protocols(&telemetry);

    telemetry.render(&ScrapedGauges { is_full: true, last_backup_ms: Some(1_000), is_paused: true, ..GAUGES })
}

/// `tests/architecture/metrics.rs` checks that the server calls these recorders.
#[tokio::test(start_paused = true)]
async fn every_metric_moves() {
    let text = all_metrics().await;
    let moved = text.lines().filter(|line| !line.ends_with(" 0")).filter_map(|line| line.split([' ', '{']).next());
    let moved: Vec<_> = moved.map(|name| name.trim_end_matches("_count")).collect();
    let declared = include_str!("names.rs").split(": Metric =").skip(1).filter_map(|rest| rest.split('"').nth(1));

    // The operating system supplies the process metrics.
    let still: Vec<_> =
        declared.filter(|name| !moved.contains(name) && !name.starts_with("tollgate_process_")).collect();
    assert!(still.is_empty(), "these metrics stay at 0: {still:?}");
}

/// Only Linux has all process metrics.
#[cfg(target_os = "linux")]
#[tokio::test(start_paused = true)]
async fn the_reference_is_current() {
    use std::collections::BTreeSet;
    use tollgate_test_support::generated::{assert_page, code_list, table};

    let row = |family: &str| {
        let mut lines = family.lines();
        let (name, help) = lines.next().and_then(|line| line.split_once(' ')).expect("a metric has help");
        let (_, kind) = lines.next().and_then(|line| line.rsplit_once(' ')).expect("a metric has a type");
        let pairs = lines.filter_map(|sample| sample.split_once('{')).flat_map(|(_, pairs)| pairs.split("\","));
        let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).filter(|label| *label != "le");
        [format!("`{name}`"), kind.to_owned(), code_list(labels.collect::<BTreeSet<_>>()), help.to_owned()]
    };
    let rows: BTreeSet<_> = all_metrics().await.split("# HELP ").skip(1).map(row).collect();
    let (current, legacy): (Vec<_>, Vec<_>) = rows.into_iter().partition(|[name, ..]| name.starts_with("`tollgate_"));
    let header = ["Metric", "Type", "Labels", "Description"];
    assert_page("metrics", &[table(header, current), "## Legacy names".to_owned(), table(header, legacy)]);
}
