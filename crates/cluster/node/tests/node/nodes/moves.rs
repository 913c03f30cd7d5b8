//! Tests the preconditions of shard moves, removals and handovers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tollgate_node::{Event, IdentityError, Node, NodeIdentity, StartError};
use tollgate_peers::messaging::wire::{MoveFailure, Request, SeenTime};
use tollgate_transport::HelloRejection;

use super::cluster::{Cluster, SHARDS, slow, took};
use super::logs::Logs;
use crate::harness::{TestEntropy, sleep_ms};

fn hosted(node: &Node) -> Vec<u32> {
    node.shard_status().iter().map(|shard| shard.id).collect()
}

fn leads(node: &Node) -> usize {
    node.shard_status().iter().filter(|shard| shard.leads).count()
}

async fn call<T: serde::de::DeserializeOwned>(cluster: &Cluster, to: u64, request: Request) -> T {
    let peers = &cluster.nodes[&if to == 1 { 2 } else { 1 }].router().charges().shards.peers;
    peers.call(to, &request, Duration::from_secs(5)).await.expect("a response")
}

async fn check_placement(cluster: &Cluster) {
    for (id, node) in &cluster.nodes {
        let assigned: Vec<_> = (0..SHARDS).filter(|shard| node.placement_of(*shard).contains(id)).collect();
        assert_eq!(hosted(node), assigned, "node {id}");
        for shard in node.cluster_status().shards {
            assert_eq!(BTreeSet::from_iter(shard.replicas), node.placement_of(shard.id));
            let time: Option<SeenTime> = call(cluster, *id, Request::ShardTime(shard.id)).await;
            assert_eq!(time.is_some(), assigned.contains(&shard.id));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_moves_away_is_closed_and_can_return() {
    let (logs, mut cluster) = (Logs::capture(), Cluster::settled(3, vec![slow("a")], |_| ()).await);
    cluster.join(4).await;
    cluster.run(10_000).await;
    check_placement(&cluster).await;

    // Each replica on the new node replaces one elsewhere. The metadata group is never closed.
    assert_eq!(logs.take("group moved"), cluster.nodes[&4].applied_indexes().len() - 1);

    let leaving = cluster.nodes.remove(&4).expect("it runs");
    assert_eq!(leaving.membership().remove_node(4).await, Ok(()));
    cluster.timed(leaving.left()).await;
    cluster.run(4_000).await;
    assert_eq!(cluster.wires.take("forget"), 0, "a removed node has time to learn of its removal");
    cluster.run(8_000).await;
    assert_eq!([cluster.wires.take("forget 1>4"), cluster.wires.take("forget 1>")], [1, 0]);
    check_placement(&cluster).await;
    assert!(matches!(
        NodeIdentity::of_data(cluster.storage(4), 4, &TestEntropy(0.into())).await,
        Err(IdentityError::Left(4))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_crashes_before_it_persists_its_removal_does_not_return() {
    let mut cluster = Cluster::settled(4, Vec::new(), |_| ()).await;
    let [leader, removed, _] = cluster.roles();
    let members = |cluster: &Cluster, id| cluster.nodes[&id].cluster_status().nodes.len();
    assert_eq!(cluster.nodes[&leader].membership().remove_node(removed).await, Ok(()));
    cluster.timed(cluster.until("the node applies its removal", |cluster| members(cluster, removed) == 3)).await;
    cluster.kill(removed).await;

    let (restarted, _) = cluster.timed(cluster.try_start(removed, cluster.as_founder())).await;
    assert!(matches!(restarted, Err(StartError::Identity(IdentityError::Left(id))) if id == removed));
    assert_eq!(members(&cluster, leader), 3);
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_only_if_most_peers_reject_it_as_removed_and_none_responds() {
    for (rejecting, is_cut_off, leaves) in [(1, true, false), (2, false, false), (2, true, true)] {
        let cluster = Cluster::settled(4, Vec::new(), |_| ()).await;
        cluster.wires.state().refusals.extend((1..=rejecting).map(|peer| (peer, HelloRejection::Forgotten)));
        if is_cut_off {
            cluster.cut_off(4);
        }
        let (left, _) = cluster.timed(tokio::time::timeout(Duration::from_secs(5), cluster.nodes[&4].left())).await;
        assert_eq!(left.is_ok(), leaves, "{rejecting} peers reject it, cut off: {is_cut_off}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_stays_open_until_its_move_completes_even_across_a_restart() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    assert_eq!(cluster.nodes[&1].membership().add_node(4, "memory:4".into()).await, Ok(true));
    cluster.wires.lose(&["Move"]);
    cluster.join(4).await;
    cluster.kill(4).await;
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.start_nodes(&[id]).await;
        cluster.run(1_000).await;
        assert_eq!(hosted(&cluster.nodes[&id]), [0, 1, 2, 3]);
    }
    cluster.start_nodes_unready(&[4]).await;
    cluster.run(3_000).await;
    cluster.wires.lose(&[]);
    cluster.run(20_000).await;
    check_placement(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_moves_a_shard_and_only_to_its_placement() {
    let cluster = Cluster::settled(4, Vec::new(), |_| ()).await;
    check_placement(&cluster).await;
    let (placed, leader) =
        (cluster.nodes[&1].placement_of(0), cluster.nodes[&1].cluster_status().shards[0].leader.expect("a leader"));
    let other = |is_placed| (1..=4).find(|id| *id != leader && placed.contains(id) == is_placed).expect("a node");
    for (to, replicas, expected) in [
        (other(false), placed.clone(), Err(MoveFailure::NotHosted)),
        (leader, [leader].into(), Err(MoveFailure::OtherPlacement)),
        (leader, placed.clone(), Ok(())),
    ] {
        assert_eq!(call::<Result<(), MoveFailure>>(&cluster, to, Request::Move(0, replicas)).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_receives_the_metadata_log_until_its_lease_has_expired() {
    let cluster = Cluster::settled(4, Vec::new(), |_| ()).await;
    let [leader, leaving, _] = cluster.roles().map(|id| Arc::clone(&cluster.nodes[&id]));
    assert_eq!(leader.membership().remove_node(leaving.number()).await, Ok(()));
    cluster.timed(leaving.left()).await;
    for (ms, is_member) in [(1_000, true), (3_000, false)] {
        cluster.run(ms).await;
        assert_eq!(leader.membership().set_draining(leader.number(), false).await, Ok(()));
        cluster.run(200).await;
        assert_eq!(
            [leaving.has_lease(), leaving.applied_indexes()[&0] == leader.applied_indexes()[&0]],
            [is_member; 2]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_returns_once_other_nodes_lead_everything() {
    for role in 0..2 {
        let cluster = Cluster::settled(3, Vec::new(), |options| options.job_groups = 3).await;
        let node = &cluster.nodes[&cluster.roles()[role]];
        let (led, term) = (leads(node), node.cluster_status().term);
        (1..=3).for_each(|id| cluster.set_delay(id, Duration::from_millis(5)));
        cluster.recorder.rare.lock().clear();
        took(cluster.timed(node.drain()).await, 10..200);
        for ms in [3_000, 0] {
            assert!(
                node.shard_status()
                    .iter()
                    .chain(&node.job_status())
                    .all(|group| group.leader.is_some() && !group.leads)
            );
            assert_ne!(node.leader(), Some(node.number()));
            cluster.run(ms).await;
        }
        let handovers =
            cluster.recorder.rare.lock().iter().filter(|event| matches!(event, Event::HandedOver { .. })).count();
        assert!((led..=4).contains(&handovers), "{handovers} handovers");
        assert_eq!(node.cluster_status().term > term, role == 0);

        took(cluster.timed(node.stop()).await, 0..50);
        sleep_ms(100).await;
        cluster.wires.state().log.clear();
        sleep_ms(1_000).await;
        assert_eq!(
            ["Status", "CheckIn", "Lease"].map(|kind| cluster.wires.take(&format!("{kind} {}", node.number()))),
            [0; 3]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_dead_or_draining_successors() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.kill(3).await;
    cluster.run(5_000).await;
    took(cluster.timed(cluster.nodes[&2].drain()).await, 0..500);
    took(cluster.timed(cluster.nodes[&1].drain()).await, 0..500);
    assert_eq!(leads(&cluster.nodes[&1]), 4);

    // The follower's vote is needed for the leader's handover.
    let stop_leader = async {
        sleep_ms(1_000).await;
        cluster.nodes[&1].stop().await;
    };
    sleep_ms(300).await;
    took(tokio::join!(cluster.timed(cluster.nodes[&2].stop()), stop_leader).0, 1_000..2_500);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_returned_gets_no_leadership_for_two_seconds() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.stop(3).await;
    cluster.run(2_000).await;
    cluster.start_nodes_unready(&[3]).await;
    took(cluster.timed(cluster.until("it leads", |cluster| leads(&cluster.nodes[&3]) > 0)).await, 2_000..3_500);
    assert!(cluster.nodes.values().all(|node| node.failed().now_or_never().is_none()));
}
