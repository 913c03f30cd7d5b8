use super::*;
use crate::{AcquireRequest, LimitDocument, TierDocument, parse_json};

fn limit_error(fields: &str) -> String {
    parse_json::<LimitDocument>(format!("{{{fields}}}").as_bytes()).expect_err("it is invalid").to_string()
}

#[test]
fn keys_of_other_limiters_lead_to_the_field_with_their_meaning() {
    for (keys, expected) in [
        ("requests_per_second requestsPerSecond req_per_sec rps second per_second", "`rate: 10, per: 1s`"),
        ("requests_per_hour hour hourly_limit max-per-hour", "`rate: 10, per: 1h`"),
        ("requests_per_5_minutes", "`rate: 10, per: 5m`"),
        ("tokens_per_day", "`unit: tokens, rate: 10, per: 1d`"),
        ("per_ip requests_per_ip", "by: [ip]`"),
        ("limit max requests_per_unit tokens_per_fill", "use `rate` with `per`"),
        ("window windowMs window_size fill_interval", "use `per`"),
        ("burst max_tokens", "use `burst_limit`"),
        ("key keyGenerator limit_by ipv6Subnet", "use `by`"),
        ("path route method descriptors", "use `match`"),
        ("exclude whitelist white_list skip unlimited", "use `except`"),
        ("overrides priority", "in `replaces`"),
        ("dry_run dryRun shadow_mode filter_enforced", "use `shadow: true`"),
        ("fault_tolerant passOnStoreError", "use `on_unavailable`"),
        ("window_type sliding_window", "use `algorithm`"),
        ("zone", "use `name`"),
        ("request_per_minute requestsPerMinute", "did you mean `requests_per_minute`?"),
        ("burstLimit", "did you mean `burst_limit`?"),
        ("algoritm algorythem", "did you mean `algorithm`?"),
        ("pre", "did you mean `per`?"),
        ("rate:5 rate=10r/s", "a colon and a space"),
        ("000/min", "a comma ends a value"),
    ] {
        for key in keys.split(' ') {
            let error = limit_error(&format!(r#""{key}": 1"#));
            assert!(error.starts_with(&format!("{key}: unknown field `{key}`")) && error.contains(expected), "{error}");
        }
    }
}

#[test]
fn words_of_other_limiters_lead_to_ours() {
    for (fields, expected) in [
        (r#""algorithm": "gcra""#, "did you mean `token_bucket`?"),
        (r#""algorithm": "moving-window""#, "did you mean `sliding_window`?"),
        (r#""algorithm": "FixedWindow""#, "did you mean `fixed_window`?"),
        (r#""scope": "user""#, "`by: [user]`"),
        (r#""on_unavailable": "fail_open""#, "did you mean `allow`?"),
    ] {
        assert!(limit_error(fields).ends_with(expected), "{}", limit_error(fields));
    }
}

#[test]
fn inline_limits_and_tiers_get_advice_for_their_place() {
    let inline =
        parse_json::<AcquireRequest<'_>>(br#"{"endpoint": "e", "limits": [{"rps": 5}]}"#).expect_err("invalid");
    assert!(inline.to_string().ends_with("use `rate` with `per`, such as `rate: 10, per: 1s`"), "{inline}");

    let tier = parse_json::<TierDocument>(br#"{"requests_per_hour": 5}"#).expect_err("invalid");
    assert!(tier.to_string().ends_with("match: {tier: pro}, by: [user], rate: 10, per: 1h}]`"), "{tier}");
}

#[test]
fn a_key_without_a_known_meaning_gets_the_list_of_fields() {
    for key in ["colour", "ttl_seconds", "`, expected `", "é", &"k".repeat(200)] {
        assert!(limit_error(&format!(r#""{key}": 1"#)).contains("expected one of `name`"), "{key}");
    }
}

#[test]
fn no_name_has_two_meanings_in_a_table() {
    for table in [limit_keys::KEYS, settings::TOP_LEVEL].into_iter().chain(words::TABLES.map(|(_, table)| table)) {
        let mut seen = std::collections::BTreeSet::new();
        for name in table.iter().flat_map(|(names, _)| names.split(' ')) {
            assert!(!name.is_empty() && seen.insert(compact(name)), "{name:?}");
        }
    }
}
