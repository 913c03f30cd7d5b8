//! Regional limits and the slices of global limits, on every path of a cluster with three regions.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::llm::{self, MASTER_KEY};
use tollgate_test_support::node::Home;
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

const CONFIG: &str = "
cluster: {shards: 4}
limits:
  - {name: regional, scope: region, match: {endpoint: 'r*'}, by: [user], rate: 10, per: 30d, on_unavailable: deny}
  - {name: web, scope: region, match: {endpoint: web}, rate: 1, per: 30d}
  - {name: budget, scope: region, unit: tokens, rate: 10000, per: 300d}
  - {name: sliced, match: {endpoint: [s, rs]}, rate: 2000, per: 300d, slices: {ttl: 5s}, on_unavailable: deny}
";

fn in_regions(home: &Home, regions: [&str; 3]) -> Vec<Place> {
    let configured = |(place, region): (Place, &str)| {
        let place = place.with("TOLLGATE_CONFIG", &home.config().to_string_lossy());
        place.with("TOLLGATE_CLUSTER__REGION", region).with("TOLLGATE_SECRETS__MASTER_KEY", MASTER_KEY)
    };
    patient_places(3).into_iter().zip(regions).map(configured).collect()
}

async fn settled(home: &Home) -> Cluster {
    let cluster = Cluster::of(&in_regions(home, REGIONS)).await;
    let has_no_risks = async || cluster.get(1, "/v1/cluster").await.body["survives"]["risks"] == json!([]);
    until("each region leads its home shard", READY, has_no_risks).await;
    cluster
}

/// Reads a bucket in each region through node 1.
async fn remaining(cluster: &Cluster, bucket: &str) -> Vec<u64> {
    let mut all = Vec::new();
    for region in REGIONS {
        let answer = cluster.get(1, &format!("/v1/buckets/{bucket}&region={region}")).await;
        all.push(answer.body["remaining"].as_u64().unwrap_or_else(|| panic!("{answer:?}")));
    }
    all
}

async fn admitted(cluster: &Cluster, node: usize, endpoint: &str, requests: u64) -> u64 {
    let mut admitted = 0;
    for _ in 0..requests {
        admitted += u64::from(cluster.acquire(node, endpoint, "plain").await.status == 200);
    }
    admitted
}

fn command(cluster: &Cluster, line: &str) -> String {
    let output = tollgate().args(line.split(' ')).args(["--url", &cluster.urls()[0]]).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test]
async fn every_path_charges_the_region_that_received_the_request() {
    let (home, provider) = (Home::with_config(CONFIG), Provider::start(&[]));
    let cluster = settled(&home).await;
    for node in 1..=3 {
        assert_eq!(admitted(&cluster, node, "r", 12).await, 10);
        for status in [200, 429] {
            assert_eq!(cluster.get(node, "/v1/forward_auth/page").await.status, status);
        }
    }
    let limit = cluster.get(1, "/v1/limits/regional").await.body;
    let replay = cluster.post(1, "/v1/replay", json!({"limit": limit})).await;
    assert_eq!(replay.body["proposed"]["total"]["allowed"], 30, "{replay:?}");

    for node in 1..=3 {
        let requests = vec![json!({"endpoint": "r", "labels": {"user": "list"}}); node];
        cluster.post(node, "/v1/acquire_many", json!({"requests": requests})).await;
        cluster
            .post(node, "/v1/acquire_batch", json!({"endpoint": "r", "labels": {"user": "lane"}, "count": node}))
            .await;
        let queued = json!({"endpoint": "r", "labels": {"user": "queued"}, "cost": node, "wait_ms": 5_000});
        cluster.post(node, "/v1/acquire", queued).await;
        let reserved =
            cluster.post(node, "/v1/reserve", json!({"endpoint": "r", "labels": {"user": "settled"}, "cost": 8})).await;
        cluster
            .post(node % 3 + 1, "/v1/settle", json!({"reservation": reserved.body["reservation"], "actual": node}))
            .await;
    }
    for user in ["list", "lane", "queued", "settled"] {
        assert_eq!(remaining(&cluster, &format!("regional?user={user}")).await, [9, 8, 7], "{user}");
    }

    let url = &cluster.urls()[1];
    llm::set(url, Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let call = llm::ask(url, "example/m", "Hello", json!({"max_tokens": 20})).await;
    let budgets = remaining(&cluster, "budget?prefix=app").await;
    assert!(matches!(budgets[..], [10_000, ..10_000, 10_000]), "{budgets:?} after {call:?}");

    command(&cluster, "buckets reset regional --label user=plain --region us");
    assert_eq!(remaining(&cluster, "regional?user=plain").await, [0, 10, 0]);
    assert_eq!(cluster.get(3, "/v1/buckets/web").await.body["labels"], json!({"region": "ap"}));
    let listed = command(&cluster, "limits");
    assert!(listed.contains("per region") && listed.contains("slices"), "{listed}");
    assert!(cluster.get(1, "/v1/backup").await.body.to_string().contains(r#""scope":"region""#));
    check_rejections(&cluster).await;
    check_changes(&cluster).await;
}

async fn check_rejections(cluster: &Cluster) {
    let inline = json!({"endpoint": "x", "limit": {"rate": 1, "per": "1s", "scope": "region"}});
    for (method, path, body, reason) in [
        (Method::GET, "/v1/buckets/web?region=mars", Value::Null, "no node has this region"),
        (Method::DELETE, "/v1/buckets/sliced?region=eu", Value::Null, "does not have `scope: region`"),
        (Method::DELETE, "/v1/buckets/web?region=", Value::Null, "no node has this region"),
        (Method::POST, "/v1/acquire", inline, "not supported in inline limits"),
        (Method::PUT, "/v1/limits/x", json!({"rate": 0, "scope": "zone"}), "`global` or `region`"),
        (Method::PUT, "/v1/limits/x", json!({"rate": 0, "scope": "region", "by": ["region"]}), "receiving node"),
        (Method::PUT, "/v1/limits/x", json!({"rate": 0, "scope": "region", "shared_strict": true}), "Redis is global"),
    ] {
        let answer = cluster.call(1, method, path, body).await;
        assert!(answer.status == 400 && answer.body.to_string().contains(reason), "{answer:?}");
    }
}

/// A change of the rate alone keeps the scope. Each scope has its own buckets, which a change back does not refill.
async fn check_changes(cluster: &Cluster) {
    for (change, expected) in [
        (json!({"rate": 1, "per": "30d"}), 0),
        (json!({"rate": 1, "per": "30d", "scope": "global"}), 1),
        (json!({"rate": 1, "per": "30d", "scope": "region"}), 0),
    ] {
        cluster.put_limit(1, "web", change.clone()).await;
        assert_eq!(admitted(cluster, 2, "web", 2).await + admitted(cluster, 3, "web", 2).await, expected, "{change}");
    }
}

#[tokio::test]
async fn regional_buckets_hold_from_before_the_last_founder_until_after_a_crash() {
    let home = Home::with_config(CONFIG);
    let mut cluster = Cluster::at(&in_regions(&home, ["eu", "", "eu"]));
    cluster.start_forced(1);
    cluster.start_forced(2);
    cluster.ready().await;
    assert_eq!([admitted(&cluster, 1, "r", 12).await, admitted(&cluster, 2, "r", 12).await], [10, 10]);

    cluster.start(3);
    cluster.ready().await;
    cluster.kill(1);
    for region in ["eu", ""] {
        let path = format!("/v1/buckets/regional?user=plain&region={region}");
        until("the bucket is still empty", READY, async || cluster.get(3, &path).await.body["remaining"] == 0).await;
    }
    assert_eq!(admitted(&cluster, 3, "r", 3).await, 0);
}

#[tokio::test]
async fn a_node_that_starts_with_a_stale_replica_does_not_make_a_regional_limit_global() {
    let home = Home::with_config("cluster: {shards: 4}");
    let mut cluster = Cluster::of(&in_regions(&home, [""; 3])).await;
    let limit = json!({"name": "web", "scope": "region", "rate": 1, "per": "30d"});
    cluster.put_limit(1, "all-checked-in", json!({"rate": 9, "per": "1s", "max_loss": 0})).await;
    cluster.kill(3);
    llm::set(&cluster.urls()[0], Method::PUT, "/v1/limits/web", &limit).await;
    cluster.kill(1);
    cluster.kill(2);

    // Node 3 stays alone for longer than it waits for check-ins.
    std::fs::write(home.config(), json!({"cluster": {"shards": 4}, "limits": [limit]}).to_string()).expect("a file");
    cluster.start(3);
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    cluster.start(1);
    cluster.ready().await;
    assert!(!cluster.log(3).contains("are global until"));
    assert_eq!(cluster.get(3, "/v1/limits/web").await.body["scope"], "region");
}

/// Sends requests until twenty in a row are admitted without a message to the leader. Returns the number admitted.
async fn warm_up(cluster: &Cluster, node: usize) -> u64 {
    let mut total = 0;
    until("the node decides from a slice", READY, async || {
        let forwarded = cluster.metric(node, "tollgate_forwarded_total").await;
        let count = admitted(cluster, node, "s", 20).await;
        total += count;
        count == 20 && cluster.metric(node, "tollgate_forwarded_total").await == forwarded
    })
    .await;
    total
}

#[tokio::test]
async fn a_node_in_another_region_decides_from_slices_and_returns_the_rest() {
    let home = Home::with_config(CONFIG);
    let cluster = settled(&home).await;
    let peek = cluster.post(1, "/v1/acquire", json!({"endpoint": "s", "cost": 0})).await;
    let shard = peek.body["limits"][0]["shard"].as_u64().expect("a shard") as usize;
    let leader = cluster.get(1, "/v1/cluster").await.body["shards"][shard]["leader"].as_u64().expect("a leader");
    let node = leader as usize % 3 + 1;
    let has_left = async |units: u64| cluster.get(node, "/v1/buckets/sliced").await.body["remaining"] == units;

    // Requests that the regional limit denies put their units back.
    let allowed = async || cluster.metric(node, r#"tollgate_requests_total{outcome="allowed"}"#).await as u64;
    let (before, used) = (allowed().await, warm_up(&cluster, node).await);
    assert_eq!(admitted(&cluster, node, "rs", 30).await, 10);
    let last = cluster.acquire(node, "s", "plain").await;
    assert!(last.body["remaining"].as_u64().is_some_and(|left| (1_000..1_989).contains(&left)), "{last:?}");
    until("the unused units are returned", READY, async || has_left(1_989 - used).await).await;
    assert_eq!(allowed().await - before, used + 11);

    // A slice from before a reset would add to the full bucket.
    warm_up(&cluster, node).await;
    cluster.call(node % 3 + 1, Method::DELETE, "/v1/buckets/sliced", Value::Null).await;
    assert_eq!(admitted(&cluster, node, "s", 2).await, 2);
    assert!(has_left(1_998).await);

    warm_up(&cluster, node).await;
    let lower = json!({"algorithm": "sliding_window", "rate": 3, "per": "30d", "slices": {}, "on_unavailable": "deny"});
    cluster.put_limit(1, "sliced", lower).await;
    assert_eq!(admitted(&cluster, node, "s", 10).await, 0, "the usage is above the new limit");
}

#[tokio::test]
async fn a_stopping_node_returns_its_slices() {
    let home = Home::with_config(CONFIG);
    let (mut cluster, mut left) = (settled(&home).await, 2_000);
    for node in 1..=3 {
        left -= warm_up(&cluster, node).await;
        cluster.stop(node, READY).await;
        let is_exact = async || cluster.get(node % 3 + 1, "/v1/buckets/sliced").await.body["remaining"] == left;
        until("only the used units are charged", READY, is_exact).await;
        cluster.start(node);
        cluster.ready().await;
    }
}
