//! Tests limit validation, defaults, and conversion to and from documents.

use proptest::prelude::*;
use serde_json::json;
use tollgate_limiter::BucketStatus;

use super::*;

fn document(yaml: &str) -> LimitDocument {
    let named = format!("{{name: n, {yaml}}}");
    serde_saphyr::from_str(&named).unwrap_or_else(|error| panic!("{named}: {error}"))
}

fn limit(yaml: &str) -> Limit {
    limit_from_document(&document(yaml)).unwrap_or_else(|error| panic!("{yaml}: {error}"))
}

fn pace(rate: u64, per_ns: i64, burst: u64) -> Pace {
    Pace::new(rate, per_ns, burst).expect("a legal pace")
}

fn quota(units: u64, window_ns: i64) -> Quota {
    Quota::new(units, window_ns).expect("a legal quota")
}

#[test]
fn every_legal_combination_means_what_is_documented() {
    for (yaml, expected) in [
        ("requests_per_minute: 100, burst_limit: 20", Algorithm::TokenBucket(pace(100, MINUTE_NS, 20))),
        ("requests_per_minute: 100, algorithm: token_bucket", Algorithm::TokenBucket(pace(100, MINUTE_NS, 100))),
        ("rate: 5, per: 1s, burst_limit: 10", Algorithm::TokenBucket(pace(5, SECOND_NS, 10))),
        ("rate: 5, per: 500ms", Algorithm::TokenBucket(pace(5, SECOND_NS / 2, 5))),
        ("algorithm: leaky_bucket, rate: 5, per: 1s", Algorithm::LeakyBucket(pace(5, SECOND_NS, 5))),
        ("algorithm: sliding_window, rate: 5, per: 2m", Algorithm::SlidingWindow(quota(5, 2 * MINUTE_NS))),
        ("algorithm: sliding_window, requests_per_minute: 5", Algorithm::SlidingWindow(quota(5, MINUTE_NS))),
        ("algorithm: fixed_window, rate: 1000, per: 1d", Algorithm::FixedWindow(quota(1000, DAY_NS), None)),
        (
            "algorithm: fixed_window, calendar: utc, rate: 7, per: 1d",
            Algorithm::FixedWindow(quota(7, DAY_NS), Some(Calendar::utc(CalendarUnit::Day))),
        ),
        (
            "algorithm: fixed_window, calendar: utc, rate: 7, per: 1w",
            Algorithm::FixedWindow(quota(7, 7 * DAY_NS), Some(Calendar::utc(CalendarUnit::Week))),
        ),
        (
            "algorithm: fixed_window, calendar: utc, rate: 7, per: 1mo",
            Algorithm::FixedWindow(quota(7, 31 * DAY_NS), Some(Calendar::utc(CalendarUnit::Month))),
        ),
        ("algorithm: concurrency, burst_limit: 3", Algorithm::Concurrency { permits: 3, ttl_ns: MINUTE_NS }),
        ("algorithm: concurrency, rate: 3, per: 5s", Algorithm::Concurrency { permits: 3, ttl_ns: 5 * SECOND_NS }),
        (
            "algorithm: concurrency, rate: 3, burst_limit: 3, ttl: 7d",
            Algorithm::Concurrency { permits: 3, ttl_ns: 7 * DAY_NS },
        ),
    ] {
        assert_eq!(limit(yaml).algorithm, expected, "{yaml}");
    }
}

/// Expects each document to be refused with its line.
fn refuses(mistakes: &[(&str, &str)]) {
    for (yaml, expected) in mistakes {
        let error = limit_from_document(&document(yaml)).expect_err(yaml);
        assert_eq!(error.to_string(), *expected, "{yaml}");
    }
}

#[test]
fn a_wrong_rate_names_its_key_and_says_what_to_write() {
    refuses(&[
        ("", "rate: is missing: set one, such as `rate: 100/min`"),
        ("burst_limit: 5", "rate: is missing: set one, such as `rate: 100/min`"),
        ("requests_per_minute: 1, rate: 1", "rate: cannot be combined with `requests_per_minute`"),
        ("requests_per_minute: 1, rate: 1, per: 1s", "rate: cannot be combined with `requests_per_minute`"),
        (
            "requests_per_minute: 1, per: 1m",
            "per: cannot be combined with `requests_per_minute`: remove `per`, or use it with `rate`",
        ),
        ("rate: 5", "per: is missing: set the period of `rate`, such as `per: 1s`"),
        ("per: 1s", "rate: is missing: set the number of units per period, such as `rate: 5`"),
        ("rate: 0, per: 1s, burst_limit: 0", "burst_limit: must be at least 1"),
        ("rate: 0, requests_per_minute: 0", "rate: cannot be combined with `requests_per_minute`"),
        ("requests_per_minute: 1, burst_limit: 0", "burst_limit: must be at least 1"),
        (
            "requests_per_minute: 18446744073709551615, burst_limit: 1",
            "requests_per_minute: must be at most 1000000000 a second",
        ),
        ("rate: 1, per: 0s", "per: must be between 1ns and 100 years"),
        ("rate: 1, per: 9000000000000000000", "per: must be at most 100 years"),
        (
            "rate: 1, per: 101w, burst_limit: 999999",
            "burst_limit: would take more than 100 years to refill at this rate",
        ),
    ]);
}

#[test]
fn months_and_calendars_go_with_fixed_windows_only() {
    refuses(&[
        (
            "rate: 1, per: 1mo",
            "per: months vary in length: use `1mo` with `algorithm: fixed_window` and `calendar: utc`",
        ),
        (
            "algorithm: fixed_window, rate: 1, per: 1mo",
            "per: months vary in length: use `1mo` with `algorithm: fixed_window` and `calendar: utc`",
        ),
        ("rate: 1, per: 1s, ttl: 1mo", "ttl: months vary in length: use days, such as `30d`"),
        ("rate: 1, per: 1d, calendar: utc", "calendar: needs `algorithm: fixed_window`"),
        ("algorithm: concurrency, rate: 1, calendar: utc", "calendar: needs `algorithm: fixed_window`"),
        (
            "algorithm: fixed_window, calendar: utc, rate: 1, per: 24h",
            "per: must be `1d`, `1w` or `1mo` with `calendar`",
        ),
        (
            "algorithm: fixed_window, calendar: utc, rate: 1, per: 2mo",
            "per: must be `1d`, `1w` or `1mo` with `calendar`",
        ),
        (
            "algorithm: fixed_window, calendar: utc, requests_per_minute: 1",
            "per: must be `1d`, `1w` or `1mo` with `calendar`",
        ),
        (
            "algorithm: fixed_window, calendar: Europe/Atlantis, rate: 1, per: 1d",
            "calendar: unknown time zone \"Europe/Atlantis\": use `utc` or an IANA name such as `Europe/Berlin`",
        ),
        (
            "algorithm: fixed_window, calendar: '', rate: 1, per: 1d",
            "calendar: unknown time zone \"\": use `utc` or an IANA name such as `Europe/Berlin`",
        ),
    ]);
}

#[test]
fn a_shared_limit_is_one_that_older_limiters_can_have() {
    const WINDOW: &str =
        "shared_strict: needs `algorithm: sliding_window` and `requests_per_minute` to match legacy limiters";
    const ENDPOINT: &str =
        "shared_strict: needs `match` with only one exact endpoint, and cannot be combined with `by` or `unit`";
    const ALONE: &str = "shared_strict: cannot be combined with `shadow` or `adaptive`";
    refuses(&[
        ("shared_strict: true, match: {endpoint: a}, requests_per_minute: 5, burst_limit: 5", WINDOW),
        ("shared_strict: true, match: {endpoint: a}, algorithm: sliding_window, rate: 5, per: 1h", WINDOW),
        ("shared_strict: true, algorithm: sliding_window, rate: 5, per: 1m", ENDPOINT),
        ("shared_strict: true, match: {endpoint: 'a*'}, algorithm: sliding_window, rate: 5, per: 1m", ENDPOINT),
        ("shared_strict: true, match: {endpoint: [a, b]}, algorithm: sliding_window, rate: 5, per: 1m", ENDPOINT),
        (
            "shared_strict: true, match: {endpoint: a}, by: [user], algorithm: sliding_window, rate: 5, per: 1m",
            ENDPOINT,
        ),
        ("shared_strict: true, match: {endpoint: a}, algorithm: sliding_window, rate: 5, per: 1m, shadow: true", ALONE),
    ]);
    assert!(limit("shared_strict: true, match: {endpoint: a}, algorithm: sliding_window, rate: 5, per: 1m").is_shared);
}

#[test]
fn a_window_has_no_burst() {
    refuses(&[(
        "algorithm: sliding_window, rate: 1, per: 1s, burst_limit: 1",
        "burst_limit: is not supported for windows, whose capacity is their rate",
    )]);
}

#[test]
fn a_concurrency_limit_has_permits_and_no_rate() {
    refuses(&[
        (
            "algorithm: concurrency, requests_per_minute: 5",
            "requests_per_minute: is not supported for `concurrency`: set the number of permits with `burst_limit`",
        ),
        ("algorithm: concurrency", "burst_limit: is missing: set the number of permits"),
        ("algorithm: concurrency, burst_limit: 0", "burst_limit: must be at least 1"),
        ("algorithm: concurrency, burst_limit: 9007199254740993", "burst_limit: must be at most 9007199254740992"),
        ("algorithm: concurrency, rate: 18446744073709551615", "rate: must be at most 9007199254740992"),
        ("algorithm: sliding_window, rate: 9007199254740993, per: 1s", "rate: must be at most 9007199254740992"),
        ("algorithm: fixed_window, rate: 18446744073709551615, per: 1s", "rate: must be at most 9007199254740992"),
        (
            "algorithm: concurrency, rate: 1, burst_limit: 2",
            "rate: differs from `burst_limit`, but both set the number of permits: remove one of them",
        ),
        (
            "algorithm: concurrency, rate: 1, per: 1s, ttl: 1s",
            "per: cannot be combined with `ttl`, which also sets the permit lifetime: remove `per`",
        ),
        ("algorithm: concurrency, rate: 1, ttl: 0s", "ttl: must be from 1ms to 7d (the permit lifetime)"),
        ("algorithm: concurrency, rate: 1, per: 8d", "per: must be from 1ms to 7d (the permit lifetime)"),
    ]);
}

#[test]
fn a_reservation_can_be_settled_for_a_second_to_a_week() {
    refuses(&[
        ("rate: 1, per: 1s, ttl: 999ms", "ttl: must be from 1s to 7d (the reservation lifetime)"),
        ("rate: 1, per: 1s, ttl: 604801s", "ttl: must be from 1s to 7d (the reservation lifetime)"),
    ]);
}

#[test]
fn labels_and_prefixes_are_those_of_a_request() {
    refuses(&[
        ("rate: 1, per: 1s, by: [user, user]", "by: names the label `user` twice"),
        ("rate: 1, per: 1s, by: ['us er']", "by: label names must be 1 to 64 characters of A-Z a-z 0-9 _ . -"),
        ("rate: 1, per: 1s, match: {'': a}", "match: label names must be 1 to 64 characters of A-Z a-z 0-9 _ . -"),
        (
            "rate: 1, per: 1s, prefix: a.b",
            "prefix: must be 1 to 32 characters of A-Z a-z 0-9 _ - and start with a letter or digit",
        ),
    ]);
}

#[test]
fn a_limit_needs_a_name_that_fits_a_path() {
    for name in ["", "a b", "a/b", "ä"] {
        let document = LimitDocument { name: name.into(), ..document("requests_per_minute: 1") };
        assert_eq!(limit_from_document(&document).expect_err(name).field, "name");
    }
}

#[test]
fn a_period_of_a_minute_or_more_is_a_sliding_window_unless_it_has_a_burst() {
    for (fields, expected) in [
        ("rate: 1000/day", "sliding_window"),
        ("rate: 5, per: 60s", "sliding_window"),
        ("requests_per_minute: 5", "sliding_window"),
        ("rate: 5, per: 59s", "token_bucket"),
        ("rate: 10/s", "token_bucket"),
        ("rate: 1000/day, burst_limit: 1000", "token_bucket"),
        ("rate: 1000/day, algorithm: token_bucket", "token_bucket"),
    ] {
        let document = serde_saphyr::from_str(&format!("{{name: n, {fields}}}")).expect(fields);
        for limit in [limit_from_document(&document), inline_limit_from_document(&document)] {
            assert_eq!(limit.expect(fields).algorithm.kind(), expected, "{fields}");
        }
    }
    let tier = limit_from_tier("pro", &TierDocument { requests_per_minute: 60, burst_limit: None });
    assert_eq!(tier.expect("a valid tier").algorithm.kind(), "token_bucket");
}

#[test]
fn what_is_absent_has_the_documented_default() {
    let expected = Limit {
        rate_by: None,
        anchor: None,
        lockout: None,
        record: false,
        warn_at: Vec::new(),
        name: LimitName::new("n").expect("a legal name"),
        is_default_window: false,
        origin: None,
        prefix: None,
        selectors: vec![],
        unit: Unit::default(),
        by: vec![],
        algorithm: Algorithm::TokenBucket(pace(5, SECOND_NS, 5)),
        adaptive: None,
        exceptions: Vec::new(),
        replaces: Vec::new(),
        spans_prefixes: false,
        is_shared: false,
        is_ban: false,
        consistency: Consistency::Exact,
        on_unavailable: OnUnavailable::Error,
        shadow: false,
        reservation_ttl_ns: 600 * SECOND_NS,
        max_debt: None,
        max_loss: None,
        slices: None,
        scope: Scope::Global,
    };
    assert_eq!(limit("rate: 5, per: 1s"), expected);
    assert_eq!(limit("rate: 5, per: 1s, ttl: 90s").reservation_ttl_ns, 90 * SECOND_NS);
    assert_eq!(limit("algorithm: concurrency, rate: 5, ttl: 90s").reservation_ttl_ns, 90 * SECOND_NS);
}

#[test]
fn a_tier_is_a_token_bucket_for_each_user_of_the_tier() {
    let tier = TierDocument { requests_per_minute: 500, burst_limit: Some(100) };
    let as_limit = document("requests_per_minute: 500, burst_limit: 100, match: {tier: pro}, by: [user]");
    let expected = limit_from_document(&LimitDocument { name: "pro".into(), ..as_limit });
    assert_eq!(limit_from_tier("pro", &tier), expected);
    assert_eq!(limit_from_tier("p*", &tier).expect_err("a pattern").field, "name");
    let zero = TierDocument { requests_per_minute: 0, burst_limit: None };
    assert!(limit_from_tier("pro", &zero).expect("a ban").is_ban);
}

#[test]
fn a_rate_of_nothing_is_a_ban_by_every_algorithm() {
    for (yaml, shown) in [
        ("requests_per_minute: 0", json!({"requests_per_minute": 0})),
        ("rate: 0", json!({"requests_per_minute": 0})),
        ("rate: 0, per: 1s, burst_limit: 9", json!({"rate": 0, "per": "1s", "burst_limit": 9})),
        ("algorithm: leaky_bucket, rate: 0, per: 1d", json!({"rate": 0, "per": "1d", "burst_limit": 1})),
        ("algorithm: sliding_window, rate: 0, per: 1h", json!({"rate": 0, "per": "1h"})),
        ("algorithm: fixed_window, requests_per_minute: 0", json!({"requests_per_minute": 0})),
        (
            "algorithm: fixed_window, calendar: utc, rate: 0, per: 1mo",
            json!({"rate": 0, "per": "1mo", "calendar": "utc"}),
        ),
        ("algorithm: concurrency, rate: 0", json!({"rate": 0, "burst_limit": 1})),
        ("algorithm: concurrency, rate: 0, burst_limit: 5", json!({"rate": 0, "burst_limit": 5})),
    ] {
        let ban = limit(yaml);
        let standing = ban.ban().unwrap_or_else(|| panic!("{yaml} is a ban"));
        assert_eq!((standing.remaining, standing.retry_after_ns), (0, BucketStatus::NEVER), "{yaml}");
        let document = document_from_limit(&ban);
        assert_eq!(limit_from_document(&document), Ok(ban), "{yaml}");
        let written = serde_json::to_value(document).expect("documents are JSON");
        for key in ["requests_per_minute", "rate", "per", "burst_limit", "calendar"] {
            assert_eq!(written.get(key), shown.get(key), "{key} of {yaml}");
        }
    }
    assert_eq!(limit("rate: 1, per: 1s").ban(), None);
}

#[test]
fn a_limit_is_shown_as_people_would_write_it() {
    for (yaml, expected) in [
        ("rate: 100, per: 60s, burst_limit: 20", json!({"requests_per_minute": 100, "burst_limit": 20, "ttl": "10m"})),
        ("rate: 5, per: 1000ms", json!({"rate": 5, "per": "1s", "burst_limit": 5, "ttl": "10m"})),
        ("rate: 5, per: 1500ms", json!({"rate": 5, "per": "1500ms", "burst_limit": 5, "ttl": "10m"})),
        (
            "algorithm: fixed_window, rate: 5, per: 7d, ttl: 3600s",
            json!({"algorithm": "fixed_window", "rate": 5, "per": "1w", "ttl": "1h"}),
        ),
        (
            "algorithm: fixed_window, calendar: utc, rate: 5, per: 1mo",
            json!({"algorithm": "fixed_window", "calendar": "utc", "rate": 5, "per": "1mo", "ttl": "10m"}),
        ),
        (
            "algorithm: fixed_window, calendar: europe/berlin, rate: 5, per: 1w",
            json!({"algorithm": "fixed_window", "calendar": "Europe/Berlin", "rate": 5, "per": "1w", "ttl": "10m"}),
        ),
        (
            "algorithm: concurrency, rate: 5, per: 30s, match: {tier: [a, b*], user: c}",
            json!({"algorithm": "concurrency", "burst_limit": 5, "ttl": "30s", "match": {"tier": ["a", "b*"], "user": "c"}}),
        ),
    ] {
        let mut shown = serde_json::to_value(document_from_limit(&limit(yaml))).expect("documents are JSON");
        let defaults = json!({"name": "n", "algorithm": "token_bucket", "consistency": "exact",
            "on_unavailable": "error", "shadow": false});
        let shown = shown.as_object_mut().expect("an object");
        shown.retain(|key, value| defaults.get(key) != Some(&*value));
        assert_eq!(json!(shown), expected, "{yaml}");
    }
}

fn algorithms() -> impl Strategy<Value = Algorithm> {
    let paces = (1..=1_000_000_u64, 1..=100_000_000_i64, 1..=1_000_000_u64)
        .prop_filter_map("a legal pace", |(rate, ms, burst)| Pace::new(rate, ms * 1_000_000, burst).ok());
    let quotas = (1..=MAX_UNITS, 1..=3_000_000_000_000_i64)
        .prop_filter_map("a legal quota", |(units, ms)| Quota::new(units, ms * 1_000_000).ok());
    let units = prop::sample::select(vec![CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month]);
    let zones = prop::sample::select(vec![None, Zone::new("Europe/Berlin"), Zone::new("America/New_York")]);
    let calendars = (units, zones).prop_map(|(unit, zone)| Calendar::new(unit, zone));
    prop_oneof![
        paces.clone().prop_map(Algorithm::TokenBucket),
        paces.prop_map(Algorithm::LeakyBucket),
        quotas.clone().prop_map(Algorithm::SlidingWindow),
        quotas.prop_map(|quota| Algorithm::FixedWindow(quota, None)),
        (1..=MAX_UNITS, calendars).prop_map(|(units, calendar)| {
            Algorithm::FixedWindow(quota(units, calendar.unit.longest_ns()), Some(calendar))
        }),
        (1..=MAX_UNITS, 1..=604_800_000_i64)
            .prop_map(|(permits, ms)| Algorithm::Concurrency { permits, ttl_ns: ms * 1_000_000 }),
    ]
}

fn selectors() -> impl Strategy<Value = Vec<Selector>> {
    let patterns = prop::collection::vec("\\PC{0,20}", 1..4);
    prop::collection::btree_map("[A-Za-z0-9_.-]{1,8}", patterns, 0..4).prop_map(|selectors| {
        let any_of = |patterns: Vec<String>| patterns.into_iter().map(Pattern::new).collect();
        selectors.into_iter().map(|(label, patterns)| Selector { label, any_of: any_of(patterns) }).collect()
    })
}

prop_compose! {
    fn limits()(
        name in "[A-Za-z0-9_-][A-Za-z0-9_.-]{0,63}",
        prefix in prop::option::of("[A-Za-z0-9][A-Za-z0-9_-]{0,31}"),
        selectors in selectors(),
        by in prop::collection::btree_set("[A-Za-z0-9_.-]{1,8}", 0..4),
        algorithm in algorithms(),
        ttl_ms in 1_000..=604_800_000_i64,
        [eventual, shadow]: [bool; 2],
        on_unavailable in prop::sample::select(vec![OnUnavailable::Error, OnUnavailable::Local, OnUnavailable::Deny, OnUnavailable::Allow]),
        max_debt in prop::option::of(0..=u64::MAX),
        unit in "[A-Za-z0-9_.-]{1,64}",
    ) -> Limit {
        let permit_ttl_ns = match algorithm {
            Algorithm::Concurrency { ttl_ns, .. } => Some(ttl_ns),
            _ => None,
        };
        Limit {
rate_by: None, anchor: None, lockout: None, record: false, warn_at: Vec::new(),
            name: LimitName::new(name).expect("a legal name"),
            prefix, selectors, algorithm, shadow, on_unavailable,
            adaptive: None,
            exceptions: Vec::new(),
            replaces: Vec::new(),
            spans_prefixes: false,
        is_shared: false,
            is_ban: false,
            unit: Unit::new(&unit).expect("a legal name"),
            by: by.into_iter().collect(),
            consistency: if eventual { Consistency::Eventual } else { Consistency::Exact },
            reservation_ttl_ns: permit_ttl_ns.unwrap_or(ttl_ms * 1_000_000),
            max_debt, max_loss: None,
            slices: None,
            scope: Scope::Global,
            is_default_window: false,
        origin: None,
        }
    }
}

proptest! {
    #[test]
    fn what_get_shows_can_be_put_back(limit in limits()) {
        let document = document_from_limit(&limit);
        let json = serde_json::to_vec(&document).expect("documents are JSON");
        let read: LimitDocument = tollgate_api::parse_json(&json).expect("a limit");
        prop_assert_eq!(limit_from_document(&read), Ok(limit));
    }
}

#[test]
fn slices_are_refused_where_a_client_could_not_keep_the_limit() {
    for (fields, expected) in [
        ("slices: {ttl: 9ms}", "slices.ttl: must be from 10ms to 5s"),
        ("slices: {ttl: 6s}", "slices.ttl: must be from 10ms to 5s"),
        ("slices: {}, algorithm: leaky_bucket", "slices: needs a token bucket or a window"),
        ("slices: {}, consistency: eventual", "slices: needs `consistency: exact`"),
        (
            "slices: {}, adaptive: true",
            "slices: cannot be combined with `adaptive`, which changes the rate during a slice",
        ),
    ] {
        let document = serde_saphyr::from_str(&format!("{{name: a, rate: 50, per: 1s, {fields}}}")).expect(fields);
        assert_eq!(limit_from_document(&document).expect_err(fields).to_string(), expected);
    }

    let sliced = limit("rate: 50, per: 1s, slices: {}");
    assert_eq!(sliced.slices, Some(ClientSlices { max_permille: 100, ttl_ns: 200_000_000 }));
    assert_eq!(limit_from_document(&document_from_limit(&sliced)), Ok(sliced));
}

#[test]
fn a_slice_ttl_without_a_unit_suggests_milliseconds() {
    refuses(&[
        (
            "rate: 50/s, slices: {ttl: 200}",
            "slices.ttl: must be from 10ms to 5s, and a number without a unit is in seconds: did you mean `200ms`?",
        ),
        ("rate: 50/s, slices: {ttl: 6000}", "slices.ttl: must be from 10ms to 5s"),
        ("rate: 50/s, slices: {ttl: 10m}", "slices.ttl: must be from 10ms to 5s"),
    ]);
}
