//! Tests that a restored cluster starts nothing by itself until it is resumed.

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::capture::Capture;
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::llm::{MASTER_KEY, ask};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::redis_server::Redis;
use tollgate_test_support::wait::until;

use crate::durable_state::{join, offline, output, places_in};

const RESUME: &str = "tollgate cluster resume";

async fn submit(node: &Node, queue: &str, batch: Value) -> String {
    let submitted = node.post(&format!("/v1/queues/{queue}/batches"), batch).await;
    format!("/v1/batches/{}", submitted.body["id"].as_str().unwrap_or_else(|| panic!("{submitted:?}")))
}

async fn assert_pause_is_shown(node: &Node, batch: &str) {
    assert!(run(&node.url, "cluster show", 0).contains(RESUME));
    assert!(node.get("/v1/doctor").await.body.to_string().contains(RESUME));
    assert_eq!(node.get("/v1/overview").await.body["paused"], true);
    assert!(node.metrics().await.contains("tollgate_cluster_paused 1"));
    assert!(node.get(batch).await.body["waiting_reason"].as_str().unwrap().contains(RESUME));
}

#[tokio::test]
async fn a_drill_calls_and_notifies_no_one_until_it_is_resumed() {
    let (provider, capture, redis) = (Provider::start(&[]), Capture::start().await, Redis::start().await);
    let receiver = |name: &str| format!("http://127.0.0.1:{}/n1/{name}", capture.port);
    let settings = format!(
        "secrets: {{master_key: '{MASTER_KEY}'}}\nwebhooks: {{allow_private: true}}\nproviders: [{}]\n\
         alerts: {{breaches_threshold: 3, receivers: {{webhook: {{url: '{}'}}}}}}\n",
        provider.document("example", &json!({})),
        receiver("webhook"),
    );
    let mut original = redis.home(&settings).start();
    original.until_logged("applied configured providers");

    // The backup has messages that no worker has taken.
    run(&original.url, "queues create mail --model example/m --max-tokens 20", 0);
    run(&original.url, "queues pause mail", 0);
    let unwanted = submit(&original, "mail", json!({"messages": ["a"], "webhook": {"url": receiver("hook")}})).await;
    let batch = submit(&original, "mail", json!({"messages": ["b", "c"]})).await;
    output(&mut offline(original.home.path(), &format!("backup --full full --url {}", original.url)), 0);
    let (original, copy) = (original.kill(), redis.home(&settings));
    let restore = format!("restore full --data {}", copy.data().display());
    assert!(output(&mut offline(original.path(), &restore), 0).contains(RESUME));
    let calls = provider.counted().await.answered;
    redis.cli("FLUSHALL");

    let mut copy = copy.start().kill_and_restart();
    copy.until_logged(RESUME);
    run(&copy.url, "queues resume mail", 0);
    assert_pause_is_shown(&copy, &batch).await;
    assert_eq!(ask(&copy.url, "example/m", "Hello", json!({})).await.status, 200);
    copy.post(&format!("{unwanted}/cancel"), json!({})).await;
    until("a webhook is due", READY, async || copy.get(&unwanted).await.body["status"] == "cancelled").await;

    // An alert takes several rounds of evaluation to fire, in which everything else could have started.
    let is_firing = async || {
        copy.post("/v1/acquire", json!({"endpoint": "search"})).await;
        copy.get("/v1/overview").await.body["alerts"].to_string().contains("breaches")
    };
    until("the alert fires", READY, is_firing).await;
    assert_eq!(provider.counted().await.answered, calls + 1);
    assert_eq!(["hook", "webhook"].map(|receiver| capture.seen_by(receiver).len()), [0, 0]);
    let mirrors = || redis.cli("KEYS *").lines().any(|key| !key.is_empty() && !key.starts_with("tg:"));
    assert!(!mirrors(), "a paused cluster writes only its own checkpoints");

    assert!(run(&copy.url, "cluster resume", 0).contains("resumed"));
    assert!(run(&copy.url, "cluster resume", 0).contains("not paused"));
    assert_eq!(run(&copy.url, "audit --json", 0).matches("cluster_resumed").count(), 1);
    until("the batch is done", READY, async || copy.get(&batch).await.body["succeeded"] == 2).await;
    until("the alert is sent", READY, async || {
        capture.seen_by("webhook").iter().any(|seen| seen.text.contains("breaches"))
    })
    .await;
    until("the webhook arrives", READY, async || capture.seen_by("hook").iter().any(|seen| seen.is_taken)).await;
    until("usage is mirrored", READY, async || mirrors()).await;
    assert!(copy.kill_and_restart().metrics().await.contains("tollgate_cluster_paused 0"));
}

#[tokio::test]
async fn a_pause_holds_on_joiners_and_through_a_recovery_and_only_an_admin_ends_it() {
    let original = Home::with_config(&format!("secrets: {{master_key: '{MASTER_KEY}'}}")).start();
    let folder = original.home.path();
    assert!(run(&original.url, "cluster resume", 0).contains("not paused"));
    output(&mut offline(folder, &format!("backup --full full --url {}", original.url)), 0);
    output(&mut offline(folder, "restore full --data new-1"), 0);

    let places = places_in(folder, "new", 2);
    let mut restored = Cluster::of(&places[..1]).await;
    join(&mut restored, (2, &places[1]), &places[0]).await;
    restored.balanced().await;
    assert_eq!(restored.get(2, "/v1/cluster").await.body["paused"], true);
    restored.kill(1);
    restored.kill(2);

    assert!(output(&mut offline(folder, "recover --data new-2 --confirm"), 0).contains(RESUME));
    let mut recovered = Cluster::at(&[]);
    let node = recovered.add(&places[1], &["--node", "2"]);
    recovered.start(node);
    recovered.ready().await;
    let url = recovered.urls().remove(0);
    let reader = run(&url, "tokens create --name reader --scope read", 0);
    assert!(run(&url, &format!("cluster resume --token {}", reader.trim()), 2).contains("admin"));
    assert!(run(&url, &format!("cluster show --token {}", reader.trim()), 0).contains(RESUME));
}
