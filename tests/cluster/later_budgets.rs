//! Tests that reconciling charges a budget only for its own calls, and only the bucket that the caller has named.

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::provider::Provider;

use crate::durable_state::{add_key, budget, chat, places_in};

fn json_of(url: &str, line: &str) -> Value {
    let text = run(url, &format!("{line} --json"), 0);
    serde_json::Deserializer::from_str(&text).into_iter().next().unwrap().unwrap()
}

/// Reconciles a bucket, and returns the units that it was charged.
fn charged(url: &str, bucket: &str) -> u64 {
    json_of(url, &format!("buckets reconcile {bucket}"))["charged"].as_u64().unwrap()
}

async fn call(url: &str, key: &str) {
    assert_eq!(chat(url.to_owned(), key.to_owned(), "Hello").await, Some(200));
}

#[tokio::test]
async fn a_budget_that_began_later_is_not_charged_earlier_spend() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start(&[]));
    let cluster = Cluster::of(&places_in(folder.path(), "data", 1)).await;
    let url = &cluster.urls().remove(0);
    let first = add_key(url, &provider).await;
    call(url, &first).await;
    let cost = budget(url, &first).await["spent"].as_u64().unwrap();
    let token = |line: &str| json_of(url, line)["token"].as_str().unwrap().to_owned();

    token("keys rotate search");
    run(url, "buckets set key.search.month 0", 0);
    assert_eq!(charged(url, "key.search.month"), cost, "a rotated key keeps its budget");

    run(url, "keys revoke search", 0);
    let second = token("keys create --team search --budget $20/month");
    assert_eq!(charged(url, "key.search.month"), 0, "a key with its predecessor's name");
    assert!(run(url, "buckets reconcile key.search.month", 0).contains("nothing to correct"));
    call(url, &second).await;
    let text = run(url, "buckets reconcile key.search.month", 0);
    assert!(text.contains("cannot tell") && text.contains("buckets adjust") && !text.contains("nothing to"), "{text}");
    run(url, "buckets set key.search.month 0", 0);
    assert_eq!(charged(url, "key.search.month"), cost, "only its own call");

    run(url, "keys update search --budget $9/day --team-budget $30/month", 0);
    assert_eq!(["key.search.day", "team.search.month"].map(|added| charged(url, added)), [0, 0]);
}

#[tokio::test]
async fn a_reset_or_a_new_definition_is_not_undone_but_a_correction_is() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start(&[]));
    let cluster = Cluster::of(&places_in(folder.path(), "data", 1)).await;
    let (url, file) = (&cluster.urls().remove(0), folder.path().join("limit.json"));
    let key = add_key(url, &provider).await;
    let put = |name: &str, team: &str| {
        let limit = json!({
            "name": name, "match": {"endpoint": "llm/*", "team": team}, "unit": "cost_micros", "rate": 20_000_000,
            "per": "1mo", "algorithm": "fixed_window", "calendar": "utc",
        });
        std::fs::write(&file, limit.to_string()).unwrap();
        run(url, &format!("limits put {}", file.display()), 0);
    };
    put("again", "search");
    put("widened", "ads");
    call(url, &key).await;
    let cost = budget(url, &key).await["spent"].as_u64().unwrap();

    run(url, "buckets adjust again -1", 0);
    assert_eq!(charged(url, "again"), 1, "it had counted all {cost}");
    run(url, "limits delete again", 0);
    put("again", "search");
    put("widened", "*");
    run(url, "buckets reset key.search.month", 0);
    assert_eq!(["again", "widened", "key.search.month"].map(|bucket| charged(url, bucket)), [0; 3]);
}

#[tokio::test]
async fn an_omitted_label_is_named() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start(&[]));
    let cluster = Cluster::of(&places_in(folder.path(), "data", 1)).await;
    let url = &cluster.urls().remove(0);
    let key = add_key(url, &provider).await;
    run(url, "keys update search --user-budget $5/day", 0);
    call(url, &key).await;

    for (line, code, expected) in [
        ("reconcile NAME", 2, "--label user=VALUE"),
        ("reconcile NAME --dry-run", 2, "--label user=VALUE"),
        ("reconcile NAME --label usr=ann", 2, "keyed by: user; replace the label `usr` with `user`"),
        ("reconcile NAME --label user=ann --label team=search", 2, "keyed by: user; remove the label `team`"),
        ("reconcile NAME --label user=ann --prefix shop", 2, "only the prefix \"app\""),
        ("get NAME", 0, "--label user=VALUE"),
        ("adjust NAME 7", 0, "--label user=VALUE"),
        ("reconcile NAME --label user=", 0, "freed $0.000007"),
        ("set NAME 0", 0, "--label user=VALUE"),
        ("reset NAME", 0, "--label user=VALUE"),
    ] {
        let text = run(url, &format!("buckets {}", line.replace("NAME", "key.search.user-day")), code);
        assert!(text.contains(expected), "{line}: {text}");
    }
    for (query, expected) in [("", Some("user")), ("?user=ann", None)] {
        let response =
            client().get(format!("{url}/v1/buckets/key.search.user-day{query}")).send_checked().await.unwrap();
        assert_eq!(response.headers().get("tollgate-omitted-labels").map(|value| value.to_str().unwrap()), expected);
    }
}
