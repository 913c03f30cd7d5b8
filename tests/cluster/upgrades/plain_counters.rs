//! Tests that counters wait for the last node of a rolling upgrade, and that the windows of `INCREX` keep their usage.

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::contents::configured;
use super::rolling::{install, supports};
use super::{baseline, running};

/// The encoding extensions of the releases with `INCREX`, and of those with `INCR`.
const WINDOW_EXTENSION: u64 = 5;
const EXTENSION: u64 = 14;

/// An older release stores the window of a tagged key outside the shard of its tag.
const WINDOWS: [&str; 4] = ["plain", "{user}:a", "{user}:b", "{user}:c"];

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn counters_are_rejected_until_every_node_is_upgraded_and_windows_keep_their_usage() {
    let (old, new) = (baseline(), tollgate_test_support::binary::path());
    if !supports(&old, WINDOW_EXTENSION) || supports(&old, EXTENSION) {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder can be made");
    let link = |node: usize| folder.path().join(node.to_string());
    (1..=3).for_each(|node| install(&old, &link(node)));
    let place = |(node, place)| running(&link(node), configured(place).with_resp());
    let places: Vec<_> = (1..).zip(places(3)).map(place).collect();
    let mut cluster = Cluster::of(&places).await;
    let connect = |node: usize| RespClient::connect(&places[node - 1].resp());
    let hit = |key| format!("INCREX {key} UBOUND 9 EX 9000 ENX");
    until("the older release serves windows", READY, async || connect(1).call(&hit("first")).is_array()).await;

    for node in cluster.numbers() {
        assert_eq!(connect(1).pipeline(&WINDOWS.map(hit)), [(); 4].map(|()| json!([node, 1])));
        cluster.stop(node, READY).await;
        install(&new, &link(node));
        cluster.start(node);
        cluster.ready().await;
        cluster.balanced().await;

        let mut client = connect(node);
        for key in WINDOWS {
            assert_eq!(client.call(&format!("GET {key}")), node.to_string(), "{key} at node {node}");
            assert_eq!(client.call(&format!("EXISTS {key}")), 1, "{key} at node {node}");
        }
        for command in ["INCR k", "SET k 1", "EVAL return(1) 1 k"].into_iter().filter(|_| node < 3) {
            let reply = client.call(command).to_string();
            assert!(reply.contains("-TRYAGAIN") && reply.contains("until every node"), "{command}: {reply}");
        }
    }

    until("the first node learns of the last upgrade", READY, async || connect(1).call("SET k 0") == "OK").await;
    let mut client = connect(1);
    for key in WINDOWS {
        assert!(client.call(&format!("INCR {key}")).to_string().contains("-WRONGTYPE"), "{key}");
        assert_eq!(client.call(&hit(key)), json!([4, 1]), "{key}");
        assert_eq!(client.pipeline(&[format!("DEL {key}"), format!("INCR {key}")]), [1, 1], "{key}");
    }
}
