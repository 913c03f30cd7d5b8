//! Reviews limits, written as in a file, against requests, written as `name=value` words.

use std::cell::Cell;
use std::time::Duration;

use tollgate_api::LimitDocument;
use tollgate_limit_spec::limit_from_document;
use tollgate_limiter::{Limit, Limits};

use crate::{ObservedRequest, Review, Traffic, definition_warnings, is_managed, review, slice_candidates};

/// Parses the fields of a limit, which has the name `own` and a rate unless they say otherwise.
fn limit(fields: &str) -> Limit {
    let name = if fields.starts_with("name:") { "" } else { "name: own, " };
    let rate = if fields.contains("rate: ") { "" } else { ", rate: 5, per: 1h" };
    let document: LimitDocument = serde_saphyr::from_str(&format!("{{{name}{fields}{rate}}}")).expect(fields);
    limit_from_document(&document).expect(fields)
}

fn limits<'a>(all: impl IntoIterator<Item = &'a Limit>) -> Limits {
    let mut limits = Limits::default();
    all.into_iter().for_each(|limit| limits.put(limit.clone()));
    limits
}

/// The first word is the endpoint. `@shop` is a prefix, and `+tokens` a further unit.
fn request(text: &str) -> (ObservedRequest<'_>, u64) {
    let mut request = ObservedRequest { prefix: "app", labels: Vec::new(), units: vec!["requests"] };
    for word in text.split(' ') {
        match word.split_at(1) {
            ("@", prefix) => request.prefix = prefix,
            ("+", unit) => request.units.push(unit),
            _ => request.labels.push(word.split_once('=').unwrap_or(("endpoint", word))),
        }
    }
    (request, 1)
}

/// Reviews the first of the limits. Both limits and requests are separated by `|`.
fn reviewed(definitions: &str, requests: &str) -> Review {
    let all: Vec<_> = definitions.split(" | ").map(limit).collect();
    let traffic: Traffic<'_> = requests.split(" | ").map(request).collect();
    review(&limits(&all), &[&all[0]], &traffic, &|| false).expect("it has time").remove(0)
}

#[track_caller]
fn check(definitions: &str, requests: &str, expected: Option<(bool, &str)>) {
    let Review { matched, near_miss, .. } = reviewed(definitions, requests);
    let found = near_miss.map(|it| (it.is_strong, format!("{}: {}", it.finding.field, it.finding.problem)));
    let is_expected = match (&found, expected) {
        (Some((is_strong, text)), Some((strength, part))) => *is_strong == strength && text.contains(part),
        (found, expected) => found.is_none() && expected.is_none(),
    };
    assert!(matched == 0 && is_expected, "{definitions} on {requests}: {matched} match, {found:?}");
}

#[test]
fn a_limit_counts_the_requests_that_it_applies_to() {
    let requests = "search user=ann ip=10.0.0.1 | search user=ann ip=10.0.0.1 | search user=bob | users/_id +tokens";
    for (definitions, expected) in [
        ("by: []", 4),
        ("match: {endpoint: /search}", 3),
        ("match: {endpoint: '/users/{id}'}", 1),
        ("match: {ip: 10.0.0.0/8}", 2),
        ("except: {ip: 10.0.0.0/8}", 2),
        ("unit: tokens", 1),
        ("by: [] | name: vip, match: {user: ann}, replaces: own", 2),
        ("by: [] | name: vip, match: {user: ann}, replaces: own, shadow: true", 4),
    ] {
        let review = reviewed(definitions, requests);
        assert_eq!((review.matched, review.near_miss), (expected, None), "{definitions}");
    }
}

#[test]
fn a_limit_that_was_meant_for_the_requests_has_a_strong_near_miss() {
    for (definitions, requests, expected) in [
        (
            "match: {endpoint: /search/}",
            "other | other | search",
            r#"match.endpoint: requests have the endpoint "search", which differs from "/search/" by a trailing slash"#,
        ),
        ("match: {endpoint: /search}", "search/", "by a trailing slash"),
        ("match: {endpoint: '/users/{id}/'}", "users/_id", "by a trailing slash"),
        ("match: {path: login}", "gateway path=/login", "by a leading slash"),
        ("match: {path: 'api/*'}", "gateway path=/api/v1/x", "by a leading slash"),
        ("match: {endpoint: '/users/{id}'}", "users/_user_id", "in the name of a parameter"),
        ("match: {endpoint: '/users/:userId/posts'}", "users/_id/posts", "in the name of a parameter"),
        ("match: {endpoint: /users/42}", "users/_id", r#""users/_id", which is a route"#),
        ("match: {endpoint: '/users/{id}'}", "users/42", "is a concrete path; write `*`"),
        ("match: {path: '/a/{x}/b/{y}'}", "gateway path=/a/1/b/2", "is a concrete path"),
        ("match: {endpoint: Search}", "search", "in case"),
        ("match: {endpoint: 'Reports/*'}", "reports/daily", "in case"),
        ("match: {method: get}", "a method=GET", r#"match.method: requests have the method "GET""#),
        ("match: {user: Ann}", "a user=ann", "in case"),
        ("match: {user: 'ann '}", "a user=ann", "written differently"),
        ("match: {endpoint: sign_up}", "sign-up", "written differently"),
        ("match: {path: GET /search}", "gateway path=/search", "written differently"),
        ("match: {path: '/search?q=*'}", "gateway path=/search", "written differently"),
        ("match: {endpoint: serach} | name: right, match: {endpoint: search}", "search", "spelled differently"),
        ("match: {endpoint: 'reprots/*'}", "reports/2025/may", "spelled differently"),
        ("match: {endpoint: [export, /user]}", "users", "spelled differently"),
        ("match: {tier: por}", "a tier=pro", "spelled differently"),
        ("name: pro, match: {tier: pro}", "a tier=Pro", "in case"),
        ("match: {endpoint: /search}", "api/v1/search", "has a start"),
        ("match: {teir: pro}", "a tier=free", r#"no request has the label "teir"; did you mean "tier"?"#),
        ("name: pro, match: {tier: pro}", "a teir=pro", r#"did you mean "teir"?"#),
        ("match: {path: /search}", "search", r#"requests have "search" in the label "endpoint", not in "path""#),
        ("match: {endpoint: /login}", "gateway path=/login", r#"in the label "path", not in "endpoint""#),
        ("match: {plan: pro}", "a tier=pro", r#"in the label "tier""#),
        ("match: {user: '42'}", "a user_id=42", r#"in the label "user_id""#),
        ("match: {ip: 10.0.0.0/8}, rate: 0", "a address=10.1.2.3", r#"in the label "address""#),
        ("prefix: shpo", "a @shop", r#"prefix: requests have the prefix "shop", not "shpo""#),
        ("prefix: shop, match: {endpoint: search}", "search", r#"the prefix "app""#),
        ("unit: token", "chat +tokens", r#"unit: requests have no cost in "token"; did you mean "tokens"?"#),
        ("unit: pages, match: {endpoint: chat}", "chat +tokens", r#"they have "requests", "tokens""#),
        ("match: {endpoint: /search}, except: {endpoint: 's*'}", "search", "except: exempts every request"),
        ("except: {endpoint: '*'}", "search", "except: exempts every request"),
        ("match: {endpoint: a} | name: vip, replaces: own", "a", r#"the limit "vip" replaces it"#),
        ("match: {ip: 203.0.113.0/24}", "a ip=203.0.113.9:5555", "is not a bare address"),
        ("match: {ip: 203.0.113.9}", "a ip=203.0.113.9,10.0.0.1", "is not a bare address"),
        ("match: {peer: '2001:db8::/32'}", "a peer=[2001:db8::1]:443", "is not a bare address"),
        ("match: {agent: googlebot}", "a agent=Mozilla/5.0(Googlebot/2.1)", r#"write "*Googlebot*""#),
        ("match: {agent: curl}", "a agent=curl/8.5", r#"write "curl*""#),
        ("match: {email: '@example.com'}", "a email=ann@example.com", r#"write "*@example.com""#),
        ("match: {host: .example.com}", "a host=www.example.com", r#"write "*.example.com""#),
        ("match: {endpoint: /v1/chat/completions}", "llm/chat/completions", "starts differently"),
        ("match: {endpoint: api.login}", "api/login", "written differently"),
        ("match: {endpoint: '/users/{id}/a'}", "users/_user_id/a", r#"write "/users/{user_id}/a""#),
        ("match: {endpoint: search/, method: post}", "search method=POST", "by a trailing slash"),
        ("match: {endpoint: search/, user: '42'}", "search user=41 | search user=42", "by a trailing slash"),
    ] {
        check(definitions, requests, Some((true, expected)));
    }
}

#[test]
fn a_limit_that_may_be_idle_has_only_a_weak_near_miss() {
    for (definitions, requests, expected) in [
        ("name: pro, match: {tier: pro}", "a user=ann", r#"no request has the label "tier"; requests have "endpoint""#),
        ("name: pro, match: {tier: pro}", "a plan=pro", r#"in the label "plan""#),
        ("name: pro, match: {tier: pro}", "a timer=5", r#"no request has the label "tier""#),
        ("name: pro, match: {tier: pro} | name: new, match: {tier: pro}, replaces: pro", "a tier=pro", "replaces it"),
        ("match: {user: '42'}", "a shelf=42", r#"no request has the label "user""#),
        ("match: {country: Iran}, rate: 0", "a country=Iraq", "spelled differently"),
        ("match: {endpoint: /user} | name: list, match: {endpoint: /users}", "users", "spelled differently"),
        ("match: {endpoint: /users/me}", "users/_id", "is a route"),
        ("match: {endpoint: '/users/{id}'}", "users/me", "is a concrete path"),
        ("match: {endpoint: /users/2fa}", "users/_id", "is a route"),
        ("match: {endpoint: '/api/login/*'}", "api/login", "ends before the `/*`"),
        ("match: {endpoint: /api/v1/search}", "search", "starts differently"),
        ("match: {host: example.com}", "a host=www.example.com", "only contains"),
        ("match: {internal: 'true'}", "a cached=true", "no request has the label"),
        ("match: {path: /api}", "gateway path=/api/orders", "a `*` at the end"),
        ("match: {endpoint: /users}", "admin/users", "has a start"),
        ("prefix: tenant-a, match: {endpoint: search}", "search @tenant-b", "the prefix"),
        ("prefix: acme", "search", "the prefix"),
        ("prefix: acme, match: {endpoint: search} | name: all, match: {endpoint: search}", "search", "the prefix"),
        ("prefix: shop, match: {endpoint: search}", "search | checkout @shop", "the prefix"),
        ("unit: tokens, by: [team]", "search", "no cost in"),
        ("except: {ip: 10.0.0.0/8}", "health ip=10.0.0.1", r#"by the label "ip""#),
        ("by: [user] | name: vip, match: {user: ann}, replaces: own", "a user=ann", r#"such as "vip""#),
    ] {
        check(definitions, requests, Some((false, expected)));
    }
}

#[test]
fn other_callers_and_other_endpoints_are_no_near_miss() {
    for (definitions, requests) in [
        ("match: {user: '42'}", "a user=43 | a user=24 | a user=421 | a user=7 org=42"),
        ("match: {user: anna}", "a user=anne"),
        ("match: {customer_id: acme}", "a customer_id=acne"),
        ("match: {shop: shop-1042}", "a shop=shop-1043"),
        ("match: {city: 北京}", "a city=南京"),
        ("match: {ip: 1.2.3.45}, rate: 0", "a ip=1.2.34.5 | a ip=1.2.3.46"),
        ("match: {ip: 203.0.113.0/24}, rate: 0", "a ip=203.0.114.1"),
        ("name: pro, match: {tier: pro}", "a tier=free | a tier=prod | a tier=pre"),
        ("match: {ip: ['::1', 192.0.2.1]}", "a ip=2001:db8::1 | a ip=192.0.2.10:80"),
        ("match: {user: ann}", "a user=joanna | a user=anna"),
        ("match: {method: PUT}", "a method=POST | a method=GET"),
        ("match: {endpoint: login}", "logout | search | _id"),
        ("match: {endpoint: /v1/search}", "v2/search"),
        ("match: {endpoint: /users/42}", "users/43"),
        ("match: {endpoint: '/users/{id}'}", "users | orders/_id"),
        ("match: {endpoint: '/files/{name}.csv'}", "files/_name.json"),
        ("match: {endpoint: logs/_search}", "logs/_bulk"),
        ("match: {endpoint: search/, user: '42'}", "search user=43"),
        ("unit: pages, match: {country: DE}", "search"),
    ] {
        check(definitions, requests, None);
    }
}

#[test]
fn an_exception_that_exempts_nobody_has_a_near_miss() {
    let requests = "api/login user=ann ip=10.0.0.1 | api/login user=bob | web path=/healthz";
    for (definitions, expected) in [
        ("except: {user: Ann}", Some((true, r#"except.user: exempts no request: requests have the user "ann""#))),
        ("match: {endpoint: '/api/*'}, except: {endpoint: /api/login/}", Some((true, "by a trailing slash"))),
        ("except: {path: /api/login}", Some((false, r#"in the label "endpoint", not in "path""#))),
        ("except: {client_ip: 10.0.0.0/8}", Some((true, r#"in the label "ip", not in "client_ip""#))),
        ("except: {endpoint: /healthz}", Some((true, r#"in the label "path", not in "endpoint""#))),
        ("except: [{user: bob}, {user: Ann}]", Some((true, "except[1].user: "))),
        ("except: {role: staff}", Some((false, r#"no request has the label "role""#))),
        ("except: {path: /Healthz}", Some((true, r#"except.path: exempts no request: "#))),
        ("match: {path: /Healthz}", None),
        ("except: {user: ann}", None),
        ("except: {user: cy}", None),
        ("except: {user: Bob, ip: 10.0.0.1}", None),
        ("match: {endpoint: web}, except: {user: Ann}", None),
    ] {
        let missed = reviewed(definitions, requests).missed_exceptions;
        assert_eq!(missed.len(), usize::from(expected.is_some()), "{definitions}: {missed:?}");
        for (it, (is_strong, part)) in missed.iter().zip(expected) {
            let text = format!("{}: {}", it.finding.field, it.finding.problem);
            assert!(it.is_strong == is_strong && text.contains(part), "{definitions}: {it:?}");
        }
    }
}

#[test]
fn secrets_are_neither_quoted_nor_confirmed_and_text_is_escaped() {
    let key = "sk-abcdefghijklmnopqrstuvwxyz";
    check("match: {password: Hunter2}", "a password=hunter2", None);
    check(&format!("match: {{user: {}}}", key.to_uppercase()), &format!("a user={key}"), None);
    check("match: {path: /keys}", &format!("a path=/keys/{key}"), None);
    check("match: {name: 'hun*'}", "a password=hunter2", Some((false, "no request has the label")));
    check("match: {path: /a}", "gateway path=/a/\u{202e}b", Some((false, r"/a/\u{202e}b")));
}

#[test]
fn a_key_label_that_all_matching_requests_lack_is_reported() {
    for (definitions, requests, expected) in [
        ("by: [usr]", "a user=ann", Some(r#"the label "usr", so they share a bucket; did you mean "user"?"#)),
        ("by: [user]", "a user_id=1", Some(r#"did you mean "user_id"?"#)),
        ("by: [path]", "a", Some(r#"did you mean "endpoint"?"#)),
        ("by: [ip/24, user]", "a user=ann", Some(r#""ip", so they share a bucket; requests have "endpoint", "user""#)),
        ("by: [user], match: {endpoint: a}", "a | b user=ann", Some(r#"the label "user""#)),
        ("rate_by: {label: plna}", "a plan=pro", Some(r#"so they all get `rate`; did you mean "plan"?"#)),
        ("rate_by: {label: plan}", "a | a plan=pro", None),
        ("by: [user]", "a | a | a user=ann", None),
        ("by: [user], rate: 0", "a", None),
        ("by: [user], match: {endpoint: b}", "a", None),
    ] {
        let found: Vec<_> = reviewed(definitions, requests).missing_keys.into_iter().map(|it| it.problem).collect();
        assert_eq!(found.len(), usize::from(expected.is_some()), "{definitions}: {found:?}");
        assert!(expected.is_none_or(|part| found[0].contains(part)), "{definitions}: {found:?}");
    }
}

#[test]
fn a_definition_warns_of_doubts_and_of_replacements_without_effect() {
    let all =
        ["match: {method: get}, replaces: [gone, spend, base]", "name: spend, unit: tokens", "name: base"].map(limit);
    let warnings = definition_warnings(&all[0], &limits(&all), &[]);
    assert_eq!(warnings.iter().map(|it| &it.field).collect::<Vec<_>>(), ["match.method", "replaces", "replaces"]);
    assert_eq!(warnings[1].problem, r#"the limit "gone" does not exist"#);
    assert!(warnings[2].problem.contains("another unit"));
}

#[test]
fn a_definition_warns_that_max_loss_does_not_cap_slices() {
    let all = ["max_loss: 0, slices: {}", "max_loss: 0", "slices: {}"].map(limit);
    assert_eq!(all.map(|limit| definition_warnings(&limit, &Limits::default(), &[]).len()), [1, 0, 0]);
}

#[test]
fn the_limits_of_keys_and_teams_are_managed() {
    for (fields, expected) in [
        ("name: key.ci.v2.day, match: {token: ci.v2}", true),
        ("name: team.red.team-day, match: {team: red}", true),
        ("name: team.red.day, match: {team: blue}", false),
        ("name: red, match: {team: red}", false),
    ] {
        assert_eq!(is_managed(&limit(fields)), expected, "{fields}");
    }
}

#[test]
fn near_misses_are_found_among_thousands_of_limits_and_requests() {
    let template = limit("match: {endpoint: search, user: x}, replaces: base");
    let of_customer = |number: usize| {
        let mut limit =
            Limit { name: tollgate_limiter::LimitName::new(format!("c{number}")).unwrap(), ..template.clone() };
        limit.selectors[1].any_of = vec![tollgate_limiter::Pattern::new(format!("c{number}"))].into();
        limit
    };
    let mut all: Vec<_> = (0..9_997).map(of_customer).collect();
    all.extend(
        ["name: base", "name: slash, match: {endpoint: rare/}", "name: typo, match: {endpoint: raer}"].map(limit),
    );
    let mut texts: Vec<_> = (0..20_000).map(|number| format!("search user=u{number}")).collect();
    texts.extend(["search user=C9000", "rare"].map(str::to_owned));

    let (limits, traffic) = (limits(&all), texts.iter().map(|text| request(text)).collect());
    let subjects: Vec<_> = all.iter().collect();
    let reviews = review(&limits, &subjects, &traffic, &|| false).expect("it has time");
    let missed = all.iter().zip(&reviews).filter(|(_, review)| review.near_miss.is_some());
    assert_eq!(missed.map(|(limit, _)| limit.name.as_str()).collect::<Vec<_>>(), ["c9000", "slash", "typo"]);
    assert_eq!(reviews[9_997].matched, 20_002);

    let checks = Cell::new(0);
    assert_eq!(review(&limits, &subjects, &traffic, &|| checks.replace(checks.get() + 1) == 100), None);
}

/// Returns the limits that should enable slices, after 300 users have sent ten requests each to `nodes` in `seconds`.
fn candidates(definitions: &str, nodes: u128, seconds: u64) -> Vec<String> {
    let all: Vec<_> = definitions.split(" | ").map(limit).collect();
    let texts: Vec<_> = (0..300).map(|user| format!("search user={user}")).collect();
    let traffic: Traffic<'_> = texts.iter().map(|text| (request(text).0, 10)).collect();
    let leader_of = |key: tollgate_limiter::Key| Some((key.bits() % nodes) as u64);
    let found = slice_candidates(&limits(&all), (&traffic, Duration::from_secs(seconds)), &leader_of, &|| false);
    found.expect("it has time").into_iter().map(|(name, _)| name).collect()
}

#[test]
fn slices_are_suggested_for_a_large_limit_that_allows_them() {
    for (fields, is_suggested) in [
        ("rate: 1000, per: 1s", true),
        ("rate: 1000, per: 1s, algorithm: fixed_window", true),
        ("rate: 9000, per: 1m, algorithm: sliding_window", true),
        ("rate: 999, per: 1s", false),
        ("rate: 9000, per: 1s, burst_limit: 1000", false),
        ("rate: 9000, per: 1s, algorithm: sliding_window", false),
        ("rate: 9000, per: 1s, by: [endpoint]", false),
        ("rate: 9000, per: 1s, match: {endpoint: other}", false),
        ("rate: 9000, per: 1s, slices: {}", false),
        ("rate: 9000, per: 1s, max_loss: 0", false),
        ("rate: 9000, per: 1s, consistency: eventual", false),
        ("rate: 9000, per: 1s, adaptive: true", false),
        ("rate: 9000, per: 1m, algorithm: sliding_window, match: {endpoint: search}, shared_strict: true", false),
        ("rate: 9000, per: 1s, burst_limit: 9000, algorithm: leaky_bucket", false),
        ("rate: 0", false),
    ] {
        let found = candidates(&format!("{fields} | name: user, by: [user]"), 3, 30);
        assert_eq!(found, Vec::from_iter(is_suggested.then_some("own")), "{fields}");
    }
}

#[test]
fn slices_are_suggested_only_if_most_of_many_requests_span_leaders() {
    for (others, nodes, seconds, is_suggested) in [
        ("by: [user]", 3, 30, true),
        ("by: [user]", 3, 31, false),
        ("by: [user]", 1, 30, false),
        ("by: [user], match: {user: '1*'}", 3, 30, false),
        ("by: [user], slices: {}", 3, 30, false),
    ] {
        let found = candidates(&format!("rate: 9000, per: 1s | name: user, {others}"), nodes, seconds);
        assert_eq!(found == ["own"], is_suggested, "{others} on {nodes} nodes in {seconds} s");
    }
}
