//! Compares spend reports with budgets, and checks their formats and access rules.

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::http::SendChecked;

use crate::key_setup::{CENT, Setup, chat};

const COST: (&str, &str) = ("/v1/spend?since=2d", "/total/cost_micros");
const CALLS: (&str, &str) = ("/v1/spend?since=2d", "/total/calls");

#[tokio::test]
async fn the_report_equals_the_budgets_charge_with_jobs_abandoned_calls_and_a_crash() {
    let mut setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --budget $500/month --jobs");
    setup.run("queues create mail --model gpt-x", 0);
    let batch = setup.submit(&key, "other").await;
    assert_eq!(setup.call(&key, "gpt-x", "ann").await, 200);

    // An abandoned stream costs its usage, and a broken one its worst case of two cents.
    for (script, is_abandoned) in [("/pace 2", true), ("/pace 20\n/break 5", false)] {
        let mut body = chat("gpt-x", "bob");
        (body["stream"], body["max_tokens"]) = (json!(true), json!(200));
        body["messages"][0]["content"] = json!(format!("/tokens 100\n{script}"));
        let response = setup.completion(&key, &body).send_checked().await.expect("the stream starts");
        assert_eq!(response.status(), 200);
        if !is_abandoned {
            drop(response.bytes().await);
        }
    }
    setup.expect(&key, (&batch, "/succeeded"), 3).await;

    for crashes in [false, true] {
        if crashes {
            setup.cluster.kill(1);
            setup.cluster.start(1);
            setup.cluster.ready().await;
        }
        setup.expect("", COST, 7 * CENT).await;
        setup.expect(&key, ("/v1/budget", "/limits/0/spent"), 7 * CENT).await;
    }
    setup.run("keys revoke search", 0);
    let text = setup.run("spend --by team,key,user,model,day --since 2d", 0);
    assert!(["ann", "bob", "other", "$0.070000", "ESTIMATED"].iter().all(|part| text.contains(part)), "{text}");
    assert!(setup.run("spend --since 2d --user ann --model gpt-x", 0).contains("$0.010000"));
    assert_eq!(setup.run("spend --until 2020-02", 0), "no spend from 2020-02-01 through 2020-02-29 (whole UTC days)\n");
}

#[tokio::test]
async fn a_token_sees_only_the_spend_that_it_is_bound_to() {
    let setup = Setup::start(1).await;
    let keys = ["search", "search", "legal"].map(|team| setup.secret(&format!("keys create --team {team}")));
    for key in &keys {
        assert_eq!(setup.call(key, "gpt-x", "").await, 200);
    }
    setup.expect("", CALLS, 3).await;
    setup.expect(&keys[0], CALLS, 1).await;
    assert_eq!(setup.get(&keys[0], "/v1/spend?since=2d&team=legal").await.body["rows"], json!([]));

    for (flags, expected) in [
        ("a --scope read", Ok(3)),
        ("b --scope read --label team=search", Ok(2)),
        ("c --scope read --prefix other", Ok(0)),
        ("d --scope llm", Ok(0)),
        ("e --scope read --label org=1", Ok(0)),
        ("e --scope llm --label org=2", Err(403)),
        ("f --scope acquire", Err(403)),
    ] {
        let report = setup.get(&setup.secret(&format!("tokens create --name {flags}")), CALLS.0).await;
        assert_eq!(report.body["total"]["calls"].as_u64().ok_or(report.status), expected, "{flags}");
    }
}

#[tokio::test]
async fn a_hashed_user_is_found_by_its_id_and_by_its_hash() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --user-budget $5/month");
    let users = ["é".repeat(200) + "a", "é".repeat(200) + "b", "two\nlines".to_owned()];
    for user in &users {
        assert_eq!(setup.call(&key, "gpt-x", user).await, 200);
    }
    setup.expect("", CALLS, 3).await;

    let report = setup.get("", "/v1/spend?since=2d&by=user").await.body;
    let hash = report["rows"][0]["user"].as_str().expect("a user");
    for user in users.iter().map(String::as_str).chain([hash]) {
        let query = format!("user={}", user.replace('\n', "%0A"));
        setup.expect(&key, (&format!("{}&{query}", COST.0), COST.1), CENT).await;
        setup.expect(&key, (&format!("/v1/budget?{query}"), "/limits/0/spent"), CENT).await;
    }
}

#[tokio::test]
async fn a_budget_resets_at_midnight_of_its_time_zone_whether_used_or_not() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --budget $5/month");
    let limit =
        json!({"unit": "tokens", "rate": 9_000, "per": "1d", "algorithm": "fixed_window", "calendar": "Asia/Kolkata"});
    setup.cluster.put_limit(1, "india", limit).await;
    for _ in 0..2 {
        let budget = setup.get(&key, "/v1/budget").await.body;
        let limits = budget["limits"].as_array().expect("a list");
        for (name, end) in [("key.search.month", "-01T00:00:00Z"), ("india", "T18:30:00Z")] {
            let limit = limits.iter().find(|limit| limit["name"] == name).expect("the limit is listed");
            assert!(limit["resets_at"].as_str().is_some_and(|at| at.ends_with(end)), "{limit}");
        }
        assert_eq!(setup.call(&key, "gpt-x", "").await, 200);
    }
}

#[tokio::test]
async fn labels_stay_text_in_spreadsheets_and_terminals() {
    let setup = Setup::start(1).await;
    for user in ["=1+1", "a;@b", "Zoë, \"Z\"", "x\u{202e}y"] {
        assert_eq!(setup.call("", "gpt-x", user).await, 200);
    }
    assert_eq!(setup.call("", "new", "").await, 200);
    setup.expect("", CALLS, 5).await;

    let csv = setup.run("spend --by user --since 2020-01-01 --until 2999-01-01 --csv", 0);
    for part in ["\u{feff}user,calls,", "\r\n'=1+1,1,", "\r\na;'@b,1,", "\r\n\"Zoë, \"\"Z\"\"\",1,", ",10000,0.010000,"]
    {
        assert!(csv.contains(part), "{part:?} in {csv}");
    }
    let request = setup.request("", Method::GET, "/v1/spend?by=user&since=2020-01-01&until=2999-01-01");
    let response =
        request.header("accept", "text/csv, application/json;q=0.5").send_checked().await.expect("a response");
    assert_eq!(response.bytes().await.expect("a body"), csv);

    let text = setup.run("spend --by user --since 2d", 0);
    assert!(text.contains(r"x\u{202e}y") && text.contains("COST omits UNPRICED"), "{text}");
    for query in ["by=tem", "by=day,day", "since=01/02/2026", "format=xml", "teams=a"] {
        assert_eq!(setup.get("", &format!("/v1/spend?{query}")).await.status, 400, "{query}");
    }
}
