//! Tests that a rolling upgrade neither repeats nor forgets the usage that a cluster shares through Redis.

use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::redis_server::Redis;

use super::rolling::install;
use super::{baseline, running};
use crate::redis_persistence::{sharing_places, spend};
use crate::rejoining::wipe;

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn an_upgraded_cluster_knows_its_own_usage_and_its_wiped_successor_takes_it_over() {
    let (temporary, redis) = (tempfile::tempdir().unwrap(), Redis::start().await);
    let (folder, old) = (temporary.path(), baseline());
    let link = |node: usize| folder.join(format!("binary-{node}"));
    (1..=3).for_each(|node| install(&old, &link(node)));
    let places = (1..).zip(sharing_places(folder, &redis)).map(|(node, place)| running(&link(node), place));
    let mut cluster = Cluster::of(&Vec::from_iter(places)).await;
    spend(&cluster, &redis, 1, 9).await;

    for (node, remaining) in [(1, 7), (2, 5), (3, 3)] {
        cluster.stop(node, READY).await;
        install(&tollgate_test_support::binary::path(), &link(node));
        cluster.start(node);
        cluster.ready().await;
        cluster.balanced().await;
        spend(&cluster, &redis, 2, remaining).await;
    }

    cluster.numbers().for_each(|node| cluster.kill(node));
    wipe(folder, &[1, 2, 3]);
    cluster.start_all().await;
    spend(&cluster, &redis, 3, 0).await;
}
