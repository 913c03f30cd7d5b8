use super::{Match, RepeatedDomains, Rules, RulesError};

fn parse_files(texts: &[&str], repeated: RepeatedDomains) -> Result<Rules, RulesError> {
    let files: Vec<_> = texts.iter().map(|text| ("web.yaml".to_owned(), (*text).to_owned())).collect();
    Rules::parse(&files, repeated)
}

/// Parses the descriptors of the domain `web`. `RATE 3}` abbreviates a limit of 3 a day.
fn parse(descriptors: &str) -> Result<Rules, RulesError> {
    let descriptors = descriptors.replace("RATE", "rate_limit: {unit: Day, requests_per_unit:");
    parse_files(&[&format!("domain: web\ndescriptors: [{descriptors}]")], RepeatedDomains::Reject)
}

fn find(rules: &Rules, entries: &str) -> Option<Match> {
    let pairs = entries.split(' ').filter_map(|entry| entry.split_once('='));
    let entries: Vec<_> = pairs.map(|(key, value)| (key.as_bytes(), value.as_bytes())).collect();
    rules.find(rules.domain("web")?, &entries)
}

/// Checks the rate that each list of entries matches. 0 stands for no match.
#[track_caller]
fn check(descriptors: &str, cases: &[(&str, u32)]) {
    let rules = parse(descriptors).expect("valid rules");
    for (entries, expected) in cases {
        let rate = find(&rules, entries).and_then(|found| rules.all()[found.rule?].rate);
        assert_eq!(rate.map_or(0, |rate| rate.requests_per_unit), *expected, "{entries}");
    }
}

#[test]
fn exact_values_precede_wildcards_in_file_order_and_then_the_key() {
    check(
        "{key: k, RATE 1}}, {key: k, value: 'ab*ba', RATE 2}}, {key: k, value: 'a*', RATE 3}},
         {key: k, value: abba, RATE 4}}, {key: k, value: '*x**y*', RATE 5}}, {key: k, value: free}",
        &[("k=", 1), ("k=ab-ba", 2), ("k=aba", 3), ("k=abba", 4), ("k=-x-y", 5), ("k=yx", 1), ("k=free", 0), ("j=", 0)],
    );
}

#[test]
fn entries_match_at_exactly_their_depth_without_backtracking() {
    check(
        "{key: a, RATE 1}, descriptors: [{key: b, RATE 2}}]}, {key: a, value: x, RATE 3}}",
        &[("", 0), ("a=1", 1), ("a=1 b=1", 2), ("a=1 b=1 c=1", 0), ("a=1 c=1", 0), ("a=x b=1", 0), ("b=1", 0)],
    );
}

#[test]
fn unquoted_values_keep_their_text() {
    check(
        "{key: k, value: 007, RATE 1_000}}, {key: k, value: no, RATE 0x10}}, {key: k, value: 1.10, RATE 3}},
         {key: k, value: 'null', RATE 4}}, {key: k, value: null, RATE 5}}",
        &[("k=007", 1_000), ("k=no", 16), ("k=1.10", 3), ("k=null", 4), ("k=7", 5)],
    );
}

#[test]
fn anchors_and_merge_keys_are_expanded() {
    check(
        "{key: a, rate_limit: &r {unit: day, requests_per_unit: 1}}, {key: b, rate_limit: *r },
         {key: c, rate_limit: {<<: *r , requests_per_unit: 2}}",
        &[("b=", 1), ("c=", 2)],
    );
}

#[test]
fn only_share_threshold_makes_values_share_a_bucket() {
    let rules = parse(
        "{key: a, value: 's*', share_threshold: yes, descriptors: [{key: b, RATE 1}}]},
         {key: a, descriptors: [{key: b, RATE 1}}]}",
    );
    let bucket = |entries| find(rules.as_ref().expect("valid rules"), entries).expect("a match").bucket;
    assert_eq!(bucket("a=s1 b=1"), bucket("a=s2 b=1"));
    assert_ne!(bucket("a=s1 b=1"), bucket("a=s1 b=2"));
    assert_ne!(bucket("a=1_b_2 b=3"), bucket("a=1 b=2_b_3"));
}

#[test]
fn metrics_carry_values_only_on_request() {
    for (outer, inner, expected) in [
        ("", "", ""),
        ("value_to_metric: true,", "", "a_x1.b"),
        ("", "detailed_metric: true,", "a_x1.b_2"),
        ("share_threshold: true,", "detailed_metric: true,", "a_x*.b_2"),
    ] {
        let text = format!("{{key: a, value: 'x*', {outer} descriptors: [{{key: b, {inner} RATE 1}}}}]}}");
        let rules = parse(&text).expect("valid rules");
        assert_eq!(rules.all()[0].path, "a_x*.b");
        assert_eq!(&*find(&rules, "a=x1 b=2").expect("a match").metric, expected.as_bytes());
    }
}

#[test]
fn the_metric_of_an_override_has_its_values_except_secrets() {
    let rules = parse("{key: k, RATE 1}}").expect("valid rules");
    let entries = [("generic_key", "shop"), ("empty", ""), ("api_key", "1"), ("user", "sk-01234567890123456789")];
    let entries = entries.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
    let (found, keys) = rules.domain("web").expect("the domain").overridden(&entries);
    assert_eq!(String::from_utf8_lossy(&found.metric), "generic_key_shop.empty.api_key.user");
    assert_eq!(String::from_utf8_lossy(&keys), "generic_key.empty.api_key.user");
}

#[test]
fn invalid_rules_name_their_file_and_cause() {
    for (descriptors, expected) in [
        ("{value: v}", "descriptor has empty key"),
        ("{key: k, value: v}, {key: k_v}", "duplicate descriptor composite key 'web.k_v'"),
        ("{key: k, limit: 1}", "unknown key 'limit'"),
        ("{key: k, 5: 1}", "unknown key '5'"),
        ("k", "list of type other than map: k"),
        ("{key: k, unit: day}", "it belongs under rate_limit"),
        ("{key: k, rate_limit: {unit: days}}", "invalid rate limit unit 'days'"),
        ("{key: k, RATE -1}}", "'requests_per_unit' must be"),
        ("{key: k, RATE 4294967296}}", "'requests_per_unit' must be"),
        ("{key: k, RATE 1, unlimited: true}}", "unit when unlimited"),
        ("{key: k, RATE 1, name: a, replaces: [{name: a}]}}", "name of same descriptor"),
        ("{key: k, RATE 1, replaces: [{}]}}", "empty replaces entry"),
        ("{key: k, RATE 1, algorithm: concurrency}}", "invalid algorithm"),
        ("{key: k, RATE 1, burst_limit: 2}}", "burst_limit requires"),
        ("{key: k, share_threshold: true}", "only be used with wildcard"),
        ("{key: k, shadow_mode: maybe}", "must be true or false"),
    ] {
        let error = parse(descriptors).expect_err(descriptors).to_string();
        assert!(error.starts_with("web.yaml: ") && error.contains(expected), "{error}");
    }
}

#[test]
fn syntax_errors_name_their_line() {
    for (descriptors, expected) in [
        ("{key: k, key: j}", "duplicate key"),
        ("&a {key: k, descriptors: [*a ]}", "is not valid YAML"),
        ("{key: 'k", "is not valid YAML"),
        ("{key: k, value: !admin }", "tags are not supported"),
    ] {
        let error = parse(descriptors).expect_err(descriptors).to_string();
        assert!(error.starts_with("web.yaml:2:") && error.contains(expected), "{error}");
    }
}

#[test]
fn aliased_and_merged_values_keep_their_text() {
    let text = "\u{feff}# Größe\ndomain: web\ndescriptors:\n\
        - &first\n  key: a\n  value: &code 007 # é\n  rate_limit: &rate {unit: day, requests_per_unit: 010}\n\
        - {<<: *first , key: b}\n\
        - {key: c, value: *code , rate_limit: *rate }\n\
        - {key: d, value: 12e4567, rate_limit: *rate , metadata: {on: off, n: -1.50, s: 'no', 7: [~]}}\n\
        ---\n---\ndomain: 1.0\n";
    let rules = parse_files(&[text], RepeatedDomains::Reject).expect("valid rules");
    let paths: Vec<_> = rules.all().iter().map(|rule| rule.path.as_str()).collect();
    assert_eq!(paths, ["a_007", "b_007", "c_007", "d_12e4567"]);
    assert!(rules.all().iter().all(|rule| rule.rate.is_some_and(|rate| rate.requests_per_unit == 8)));
    let metadata = serde_json::json!({"on": false, "n": -1.5, "s": "no", "7": [null]});
    assert_eq!(Some(&rules.all()[3].metadata), metadata.as_object());
    assert!(rules.domain("1.0").is_some());
}

#[test]
fn many_rules_can_share_one_anchor() {
    let aliases: String = (0..2_000).map(|value| format!(", {{key: k, value: {value}, rate_limit: *r }}")).collect();
    let rules = parse(&format!("{{key: k, rate_limit: &r {{unit: day, requests_per_unit: 1}}}}{aliases}"));
    assert_eq!(rules.map(|rules| rules.limits()), Ok(2_001));
}

#[test]
fn descriptors_nest_fourteen_levels_deep() {
    let nested =
        |levels: usize| "{key: k, descriptors: [".repeat(levels - 1) + "{key: k, RATE 1}}" + &"]}".repeat(levels - 1);
    assert_eq!(parse(&nested(14)).map(|rules| rules.limits()), Ok(1));
    assert!(parse(&nested(16)).is_err_and(|error| error.to_string().contains("nested too deeply")));
}

#[test]
fn a_misplaced_flag_is_a_warning() {
    let rules = parse("{key: k, RATE 1, shadow_mode: true}}").expect("valid rules");
    let expected = "web.yaml: key 'shadow_mode' has no effect under rate_limit: it belongs in a descriptor";
    assert_eq!(rules.warnings(), [expected]);
}

#[test]
fn aliases_cannot_expand_without_bound() {
    let doubling: String = (0..25).map(|level| format!(", &a{} [*a{level} , *a{level} ]", level + 1)).collect();
    let error = parse(&format!("&a0 x{doubling}")).expect_err("too large");
    assert!(error.to_string().contains("alias expansion limit"), "{error}");
}

#[test]
fn repeated_domains_merge_only_on_request() {
    let file = |key| format!("{{domain: web, descriptors: [{{key: {key}, rate_limit: {{unlimited: true}}}}]}}");
    let (first, second) = (file("a"), file("b"));
    assert!(parse_files(&[&first, &second], RepeatedDomains::Reject).is_err());
    assert!(parse_files(&[&first, &first], RepeatedDomains::Merge).is_err());
    assert_eq!(parse_files(&[&first, &second], RepeatedDomains::Merge).map(|rules| rules.limits()), Ok(2));
}

#[test]
fn missing_limits_are_warnings() {
    let warnings = |descriptors| parse(descriptors).expect("valid rules").warnings().to_vec();
    for descriptors in ["", "{key: k}", "{key: k, rate_limit: {unlimited: true}}"] {
        assert_eq!(warnings(descriptors), ["domain 'web' has no limits, so its rules deny nothing"]);
    }
    let empty = "web.yaml: 'b' has an empty rate_limit, so it is not limited";
    assert_eq!(warnings("{key: a, RATE 0}}, {key: b, rate_limit: null}, {key: exempt}"), [empty]);

    let files = ["domain: web", "{domain: web, descriptors: [{key: k, rate_limit: {unit: day}}]}"];
    assert!(parse_files(&files, RepeatedDomains::Merge).expect("valid rules").warnings().is_empty());
}
