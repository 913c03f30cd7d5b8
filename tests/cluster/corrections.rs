//! Tests the correction of a budget after a crash.

use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use crate::durable_state::{add_key, budget, chat, places_in};
use crate::load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reconciling_frees_the_calls_of_a_crashed_node_on_request_and_keeps_those_in_flight() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start(&[]));
    let mut cluster = Cluster::of(&places_in(folder.path(), "data", 3)).await;
    let (urls, load) = (cluster.urls(), Load::start(&cluster).await);
    let key = add_key(&urls[0], &provider).await;
    let used = async || {
        let budget = budget(&urls[0], &key).await;
        budget["limit"].as_u64().unwrap() - budget["remaining"].as_u64().unwrap()
    };
    let name = budget(&urls[0], &key).await["name"].as_str().unwrap().to_owned();
    assert_eq!(chat(urls[0].clone(), key.clone(), "Hello").await, Some(200));
    let paid = used().await;

    let slow_call = |node: usize| tokio::spawn(chat(urls[node - 1].clone(), key.clone(), "/delay 60000"));
    slow_call(2);
    until("the call has reserved", READY, async || used().await > paid).await;
    let reserved = used().await - paid;
    (0..8).for_each(|_| drop(slow_call(3)));
    until("all calls have reserved", READY, async || used().await == paid + 9 * reserved).await;
    cluster.kill(3);
    cluster.exact().await;
    assert!(run(&urls[0], &format!("buckets reconcile {name}"), 2).contains("node 3"));
    cluster.start(3);
    cluster.ready().await;
    cluster.balanced().await;

    run(&urls[0], &format!("buckets reconcile {name} --dry-run --free-lost"), 0);
    run(&urls[0], &format!("buckets reconcile {name}"), 0);
    assert!(used().await >= paid + 9 * reserved);
    run(&urls[0], &format!("buckets reconcile {name} --free-lost"), 0);
    assert_eq!(used().await, paid + reserved);

    run(&urls[2], &format!("buckets set {name} 19000000"), 0);
    run(&urls[2], &format!("buckets adjust {name} -500000"), 0);
    assert!(run(&urls[2], &format!("buckets set {name} 20000001"), 2).contains("capacity"));
    load.checked().await;
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    assert_eq!(used().await, 18_500_000);
    assert_eq!(chat(urls[0].clone(), key.clone(), "Hello").await, Some(429));

    let audit = cluster.get(1, "/v1/audit").await.body.to_string();
    for action in ["bucket_reconciled", "bucket_set", "bucket_adjusted"] {
        assert_eq!(audit.matches(action).count(), 1, "{action}: {audit}");
    }
}

#[tokio::test]
async fn reconciling_also_frees_a_debt_beyond_the_capacity() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), Provider::start(&[]));
    let cluster = Cluster::of(&places_in(folder.path(), "data", 1)).await;
    let url = cluster.urls().remove(0);
    let key = add_key(&url, &provider).await;
    assert_eq!(chat(url.clone(), key.clone(), "Hello").await, Some(200));
    let before = budget(&url, &key).await;
    let name = before["name"].as_str().unwrap();
    for line in ["adjust NAME 20000000", "adjust NAME 5000000", "reconcile NAME"] {
        run(&url, &format!("buckets {}", line.replace("NAME", name)), 0);
    }
    assert_eq!(budget(&url, &key).await["spent"], before["spent"]);
}
