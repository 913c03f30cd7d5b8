//! Tests which replicas count while a disk is full, has failed or hangs.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use tollgate_node::RemovalRisk;
use tollgate_storage::StorageHealth;

use super::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn every_node_names_a_faulty_disk_of_an_idle_cluster_until_it_recovers() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let (full, failed) =
        (StorageHealth::Full { reason: "test".into() }, StorageHealth::Failed { reason: "test".into() });
    for (fault, reason) in [(Some(full), "is full"), (Some(failed), "has failed"), (None, "hangs")] {
        cluster.set_stuck(3, fault.is_none());
        cluster.storage(3).set_health(fault);
        for node in cluster.nodes.values() {
            let survival = cluster.timed(node.probed_survival()).await.0;
            assert_eq!((survival.tolerance.nodes, survival.is_balanced), (0, false), "{reason}");
            let expected = format!("node 3 does not count, because the disk {reason}");
            assert!(survival.risks[0].starts_with(&expected), "{:?}", survival.risks);
            assert_eq!(cluster.timed(node.membership().removal_risk(2)).await.0, Some(RemovalRisk::Quorum));
            assert_eq!(cluster.timed(node.membership().removal_risk(3)).await.0, None);
            assert!(cluster.timed(node.drain_risk(2)).await.0.is_some(), "{reason}");
            assert_eq!(cluster.timed(node.drain_risk(3)).await.0, None);
        }

        cluster.set_stuck(3, false);
        cluster.storage(3).set_health(None);
        cluster.run(5_000).await;
        let survival = cluster.timed(cluster.nodes[&1].probed_survival()).await.0;
        assert_eq!((survival.tolerance.nodes, survival.risks), (1, Vec::new()), "{reason}");

        // Probes share a write for half a second.
        cluster.run(500).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_disk_hangs_gets_no_leadership() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let leads = |node| cluster.nodes[&1].shard_status().iter().filter(|shard| shard.leader == Some(node)).count();
    cluster.timed(cluster.nodes[&1].membership().set_draining(3, true)).await.0.expect("it commits");
    cluster.run(3_000).await;
    cluster.set_stuck(3, true);
    cluster.run(5_000).await;

    let before = (leads(1), leads(2));
    cluster.timed(cluster.nodes[&1].membership().set_draining(3, false)).await.0.expect("it commits");
    for _ in 0..50 {
        cluster.run(100).await;
        assert_eq!((leads(1), leads(2)), before);
    }
}

#[tokio::test(start_paused = true)]
async fn no_replica_moves_to_a_full_disk() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.join(4).await;
    cluster.until("the replicas have moved", |cluster| cluster.nodes[&1].survival().is_balanced).await;
    let replicas = |cluster: &Cluster| {
        cluster.nodes[&1].cluster_status().shards.iter().filter(|shard| shard.replicas.contains(&4)).count()
    };
    cluster.storage(4).set_health(Some(StorageHealth::Full { reason: "test".into() }));
    cluster.run(3_000).await;
    let before = replicas(&cluster);

    cluster.timed(cluster.nodes[&1].membership().remove_node(2)).await.0.expect("it commits");
    cluster.run(10_000).await;
    assert!(replicas(&cluster) <= before && cluster.nodes[&1].cluster_status().nodes.len() == 4);
    cluster.storage(4).set_health(None);
    cluster.until("node 2 has left", |cluster| cluster.nodes[&1].cluster_status().nodes.len() == 3).await;
}

#[tokio::test(start_paused = true)]
async fn probes_share_a_write_but_see_a_full_disk_immediately() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let syncs = || [1, 2, 3].map(|node| cluster.storage(node).syncs.swap(0, Ordering::Relaxed));
    let probe = async || cluster.nodes[&1].probed_survival().await.tolerance.nodes;
    syncs();
    let poll = async {
        for _ in 0..20 {
            assert_eq!(join_all([(); 5].map(|()| probe())).await, [1; 5]);
        }
    };
    cluster.timed(poll).await;
    let syncs = syncs();
    assert!(syncs.iter().all(|count| (1..10).contains(count)), "{syncs:?}");

    cluster.storage(3).set_health(Some(StorageHealth::Full { reason: "test".into() }));
    assert_eq!(cluster.timed(probe()).await.0, 0);
}
