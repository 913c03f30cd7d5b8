//! Creates, uses, changes and revokes keys.

use std::collections::BTreeSet;

use futures::future::join_all;
use reqwest::Method;
use serde_json::json;
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::http::client;
use tollgate_test_support::llm::{nodes, nodes_with};
use tollgate_test_support::wait::until;

use crate::key_setup::{CENT, Setup, answer, chat};

const SPENT: (&str, &str) = ("/v1/budget", "/limits/0/spent");

#[tokio::test]
async fn a_key_holds_its_budget_through_changes_until_it_is_revoked() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --budget $0.02/month --tpm 100000 --models gpt-*");
    assert_eq!(setup.call(&key, "other", "").await, 403);
    for expected in [200, 200, 429] {
        assert_eq!(setup.call(&key, "gpt-x", "").await, expected);
    }
    for (token, model, expected) in [(key.as_str(), "gpt-x", 429), (&key, "other", 403)] {
        let labels = "token=x, team=x, allowed_models=*";
        let relabeled = setup.completion(token, &chat(model, "")).header("x-tollgate-labels", labels);
        assert_eq!(answer(relabeled).await.status, expected);
    }
    let posing = json!({"endpoint": "llm/chat/completions", "labels": {"token": "search"}});
    assert_eq!(setup.cluster.post(1, "/v1/acquire", posing).await.status, 403);
    assert!(setup.run("tokens create --name search --scope llm", 2).contains("a key has this name"));
    assert!(setup.run("keys list", 0).contains("$0.02 of $0.02/month"));

    for amount in ["$0", "$0.01", "$0.03"] {
        assert_eq!(setup.call(&key, "gpt-x", "").await, 429);
        assert!(setup.run(&format!("keys update search --budget {amount}/month"), 0).contains("100000 tokens/minute"));
    }
    assert!(!setup.run("keys update search --remove tpm", 0).contains("tokens/minute"));
    let rotated = setup.secret("keys rotate search --models other");
    assert_eq!(setup.call(&key, "gpt-x", "").await, 401);
    setup.expect(&rotated, SPENT, 2 * CENT).await;
    for expected in [200, 429] {
        assert_eq!(setup.call(&rotated, "other", "").await, expected);
    }

    setup.run("keys revoke search", 0);
    assert_eq!(setup.call(&rotated, "other", "").await, 401);
    assert!(!setup.run("limits list", 0).contains("key."));
}

#[tokio::test]
async fn a_key_sees_its_own_its_users_and_its_teams_budgets_and_no_others() {
    let setup = Setup::start(1).await;
    let first = setup.secret("keys create --team search --team-budget $0.03/month --user-budget $0.01/month");
    let second = setup.secret("keys create --team search");
    let other = setup.secret("keys create --team legal --budget $5/day --team-budget $9/week");
    assert!(setup.run("keys create --team search --team-budget $9/month", 2).contains("another amount"));
    let admin = setup.secret("tokens create --name admin --scope admin");
    assert!(!setup.run(&format!("keys show search-2 --token {admin}"), 0).contains("warning"));

    for (key, user, expected) in [
        (&first, "ann", 200),
        (&first, "ann", 429),
        (&first, "bob", 200),
        (&second, "ann", 200),
        (&second, "ann", 429),
        (&other, "ann", 200),
    ] {
        assert_eq!(setup.call(key, "gpt-x", user).await, expected);
    }
    setup.expect(&first, ("/v1/budget?user=ann", "/limits/0/spent"), CENT).await;
    setup.expect(&second, SPENT, 3 * CENT).await;
    let text = setup.run(&format!("budget --token {second}"), 0);
    assert!(text.contains("the whole team") && text.contains("-01T00:00:00Z"), "{text}");
    assert!(!text.contains("legal") && !text.contains("key.search."), "{text}");

    let reader = setup.secret(&format!("tokens create --name reader --scope read --token {admin}"));
    for (token, path, expected) in [
        (first.as_str(), "/v1/keys", 403),
        (&reader, "/v1/keys/legal", 403),
        ("", "/v1/budget", 401),
        ("", "/v1/spend", 401),
    ] {
        assert_eq!(setup.get(token, path).await.status, expected, "{path}");
    }
}

#[tokio::test]
async fn the_first_key_ends_calls_and_batches_without_one() {
    let setup = Setup::start(1).await;
    setup.run("queues create mail --model gpt-x", 0);
    assert_eq!(setup.call("unused", "gpt-x", "").await, 200);

    let key = setup.secret("keys create --team search --budget $0.01/month");
    for (key, expected) in [(key.as_str(), 200), (&key, 429), ("unused", 401), ("", 401)] {
        assert_eq!(setup.call(key, "gpt-x", "").await, expected, "{key}");
    }
    let message = json!({"custom_id": "1", "params": chat("gpt-x", "")});
    for (path, body) in [
        ("/v1/queues/mail/batches", json!({"messages": ["1"]})),
        ("/anthropic/v1/messages/batches", json!({"requests": [message]})),
        ("/v1/llm/call", json!({"route": "example", "request": chat("gpt-x", "")})),
    ] {
        let response = answer(setup.request("unused", Method::POST, path).json(&body)).await;
        assert_eq!(response.status, 401, "{path}: {response:?}");
    }
    assert_eq!(setup.provider.counted().await.answered, 2);
    assert!(!setup.run("keys create --team legal", 0).contains("warning"));
}

#[tokio::test]
async fn a_key_warns_if_the_configuration_allows_calls_without_one() {
    let (cluster, _) = nodes_with(1, &[("TOLLGATE_AUTH", "none")]).await;
    let key = cluster.post(1, "/v1/keys", json!({"team": "search"})).await.body;
    assert!(key["warnings"].to_string().contains("accepts calls without a key"), "{key}");
    assert_eq!(cluster.get(1, "/openai/v1/models").await.status, 200);
}

#[tokio::test]
async fn an_invalid_key_leaves_nothing_behind() {
    let setup = Setup::start(1).await;
    let before = setup.run("limits list", 0);
    for (flags, expected) in [
        ("--budget 00/month", "single quotes"),
        ("--budget $5", "/day, /week or /month"),
        ("--budget $5/day --budget $6/d", "same period"),
        ("--budget $5/day --tpm 0", "at least 1"),
        ("--budget $5/day --models=", "patterns"),
        ("--name a*", "characters"),
    ] {
        let text = setup.run(&format!("keys create --team search {flags}"), 2);
        assert!(text.contains(expected), "{text}");
    }
    assert_eq!(setup.run("limits list", 0), before);
    assert_eq!(setup.get("", "/v1/tokens").await.body["tokens"], json!([]));
    assert!(setup.run("keys create --team search --budget 50/month", 0).contains("as $50/month"));
    assert!(setup.run("keys update search --remove day", 2).contains("month"));
}

#[tokio::test]
async fn concurrent_requests_on_three_nodes_never_share_a_name() {
    let (cluster, urls) = nodes(3).await;
    let create = |node: usize, key| answer(client().post(format!("{}/v1/keys", urls[node])).json(&key));
    let named = |number| json!({"team": "a", "name": "one", "budgets": [format!("${number}/month")]});
    let answers = join_all((0..3).map(|number| create(number, named(number)))).await;
    let winners: Vec<_> = (0..3).filter(|number| answers[*number].status == 201).collect();
    assert_eq!(winners.len(), 1, "{answers:?}");
    assert_eq!(cluster.get(2, "/v1/limits/key.one.month").await.body["rate"], winners[0] * 1_000_000);

    let answers = join_all((0..3).map(|number| create(number, json!({"team": "b"})))).await;
    let names: BTreeSet<_> = answers.iter().filter_map(|answer| answer.body["name"].as_str()).collect();
    let unavailable = answers.iter().filter(|answer| answer.status == 503).count();
    assert_eq!(names.len() + unavailable, 3, "{answers:?}");
}

#[tokio::test]
async fn the_queued_jobs_of_a_revoked_key_stay_within_its_budget_and_models() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --budget $0.02/month --models gpt-* --jobs");
    setup.run("queues create mail --model gpt-x", 0);
    setup.run("queues pause mail", 0);
    let submit = |body| answer(setup.request(&key, Method::POST, "/v1/queues/mail/batches").json(&body));
    assert_eq!(submit(json!({"model": "other", "messages": ["1"]})).await.status, 400);

    // These prompts inherit the queue's model, which changes to a forbidden one after their submission.
    let prompts = submit(json!({"messages": ["1", "2", "3"]})).await;
    let forbidden = format!("/v1/batches/{}", prompts.body["id"].as_str().expect("a batch"));
    let batch = setup.submit(&key, "gpt-x").await;
    setup.run("queues update mail --model other", 0);
    for _ in 0..2 {
        assert!(setup.run("keys revoke search", 0).contains("kept key.search.month"));
        for path in [&forbidden, &batch] {
            setup.expect("", (path, "/cancelled"), 3).await;
            assert_eq!(answer(setup.request("", Method::POST, &format!("{path}/resume"))).await.status, 200);
        }
    }
    setup.run("keys create --team search --name search", 2);

    setup.run("queues resume mail", 0);
    setup.expect("", (&forbidden, "/failed"), 3).await;
    setup.expect("", (&batch, "/succeeded"), 2).await;
    answer(setup.request("", Method::POST, &format!("{batch}/cancel"))).await;
    setup.expect("", (&batch, "/cancelled"), 1).await;
    assert_eq!(setup.provider.counted().await.answered, 2);
    until("the limits are deleted", HEALED, async || !setup.run("keys revoke search", 0).contains("kept")).await;
}

#[tokio::test]
async fn the_lock_of_a_crashed_change_expires() {
    let setup = Setup::start(1).await;
    setup.secret("keys create --team search --budget $5/month");
    let now_ms = setup.get("", "/v1/keys/search").await.body["created_ms"].as_i64().expect("a time");
    let taken = |ago_ms: i64| json!({"taken_ms": (now_ms - ago_ms).to_string()});
    for (claim, matches, code) in [
        ("of the previous release", json!({}), 0),
        ("expired", taken(31_000), 0),
        ("from a wrong clock", taken(-3_600_000), 0),
        ("held", taken(0), 2),
    ] {
        let lock = json!({"prefix": "tollgate-keys", "match": matches, "unit": "key_changes", "rate": "1/m"});
        setup.cluster.put_limit(1, "key.search.lock", lock).await;
        setup.run("keys update search --budget $0/month", code);
        assert_eq!(setup.run("limits list", 0).contains("key.search.lock"), code != 0, "{claim}");
    }
}

#[tokio::test]
async fn a_key_keeps_its_batches_when_its_models_change() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --models gpt-x --jobs");
    let other = setup.secret("keys create --team search --models gpt-x --jobs");
    setup.run("queues create mail --model gpt-x", 0);
    let batch = setup.submit(&key, "gpt-x").await;
    assert_eq!(setup.get(&other, &batch).await.status, 404);

    for (models, expected) in [("gpt-*,other", 200), ("other", 400)] {
        let rotated = setup.secret(&format!("keys rotate search --models {models}"));
        setup.expect(&rotated, (&batch, "/succeeded"), 3).await;
        for action in ["retry_failed", "resume"] {
            let request = setup.request(&rotated, Method::POST, &format!("{batch}/{action}")).json(&json!({}));
            assert_eq!(answer(request).await.status, expected, "{action} with {models}");
        }
    }
}

#[tokio::test]
async fn extra_labels_do_not_push_out_the_user() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --user-budget $0.01/day");
    assert_eq!(setup.call(&key, "gpt-x", "ann").await, 200);

    // The key has two labels of its own.
    for (count, user, expected) in [(10, "ann", 429), (11, "ann", 400), (11, "", 200)] {
        let labels: Vec<_> = (0..count).map(|number| format!("label{number}=x")).collect();
        let request = setup.completion(&key, &chat("gpt-x", user)).header("x-tollgate-labels", labels.join(","));
        assert_eq!(answer(request).await.status, expected, "{count} labels of {user:?}");
    }
}
