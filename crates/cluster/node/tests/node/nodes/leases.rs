//! Tests metadata leases and changes while peers are silent or late.

use std::time::Duration;

use futures::future::join_all;
use tollgate_node::{ChangeError, ChangeFailure};

use super::cluster::{Cluster, slow, took};
use crate::harness::{SECOND, sleep_ms};

#[tokio::test(start_paused = true)]
async fn a_follower_renews_its_lease_twice_a_second_and_immediately_after_a_change() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.wires.take("Lease");
    cluster.run(10_000).await;
    assert!((38..=42).contains(&cluster.wires.take("Lease")));
    for (id, node) in &cluster.nodes {
        assert_eq!(took(cluster.timed(node.limit_admin().put(slow(&format!("l{id}")))).await, 0..150), Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_until_the_lease_of_a_silent_node_has_expired() {
    for has_new_leader in [false, true] {
        let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
        let [leader, writer, silent] = cluster.roles();
        cluster.wires.lose(&[&format!("Lease {silent}")]);
        if has_new_leader {
            cluster.while_time_passes(cluster.nodes[&leader].drain()).await;
        }
        assert!(cluster.nodes[&silent].has_lease());
        assert!(took(cluster.timed(cluster.nodes[&writer].limit_admin().put(slow("a"))).await, 1_500..3_500).is_ok());
        assert!(!cluster.nodes[&silent].has_lease() && !cluster.nodes[&silent].lacks_metadata_quorum());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_extends_no_lease() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.wires.lose(&["Raft"]);
    cluster.run(1_500).await;
    assert!(cluster.nodes.values().all(|node| node.has_lease()));
    cluster.run(1_050).await;
    assert!(cluster.nodes.values().all(|node| !node.has_lease()));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_arrives_late_counts_from_its_request() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let [_, late, _] = cluster.roles();
    let requests = format!("Lease {late}");
    cluster.set_delay(late, Duration::from_millis(50));
    cluster.wires.take(&requests);
    cluster.until("it requests a lease", |cluster| cluster.wires.take(&requests) > 0).await;
    cluster.wires.lose(&[&requests]);
    cluster.clock(late).pass(3 * SECOND);
    sleep_ms(100).await;
    assert!(!cluster.nodes[&late].has_lease());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_suspended_grants_no_lease_until_its_quorum_responds() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.wires.lose(&["Raft"]);
    sleep_ms(10).await;
    cluster.pass(60 * SECOND);
    sleep_ms(700).await;
    assert!(cluster.nodes.values().all(|node| !node.has_lease()));
}

#[tokio::test(start_paused = true)]
async fn a_lost_change_is_retried_for_fifteen_seconds() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let node = &cluster.nodes[&cluster.roles()[1]];
    cluster.wires.lose(&["Change"]);
    let failure = took(cluster.timed(node.limit_admin().put(slow("a"))).await, 15_000..17_100);
    assert_eq!(failure, Err(ChangeError::Unavailable(ChangeFailure::NoAnswer)));

    let mend = async {
        sleep_ms(100).await;
        cluster.wires.lose(&[]);
    };
    assert_eq!(took(tokio::join!(cluster.timed(node.limit_admin().put(slow("a"))), mend).0, 2_000..2_300), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_change_is_sent_again_as_soon_as_another_node_leads() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let [leader, _, writer] = cluster.roles();
    cluster.wires.lose(&[&format!("Change {writer}>{leader}")]);
    let (changed, ()) = tokio::join!(
        cluster.timed(cluster.nodes[&writer].membership().set_draining(leader, true)),
        cluster.nodes[&leader].drain()
    );
    assert_eq!(took(changed, 0..1_500), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_change_fails_after_a_bounded_wait() {
    let cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let [leader, follower, _] = cluster.roles();
    [leader, follower].into_iter().for_each(|id| cluster.wires.isolate(id));
    cluster.run(3_000).await;
    for id in [leader, follower] {
        let failure = took(cluster.timed(cluster.nodes[&id].limit_admin().put(slow("a"))).await, 5_000..17_100);
        assert!(matches!(failure, Err(ChangeError::Unavailable(_))), "{failure:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn limit_changes_queue_in_order_up_to_a_bound_and_membership_changes_pass_them() {
    let cluster = Cluster::settled(1, Vec::new(), |options| options.shards = 1).await;
    let node = &cluster.nodes[&1];
    cluster.set_stuck(1, true);
    let version = |number| tollgate_limiter::Limit { max_debt: Some(number), ..slow("a") };
    let recover = async {
        sleep_ms(50).await;
        tokio::join!(node.membership().set_draining(1, false), async {
            sleep_ms(50).await;
            cluster.set_stuck(1, false);
        })
    };
    let (results, (membership, ())) =
        tokio::join!(join_all((0..258).map(|number| node.limit_admin().put(version(number)))), recover);
    assert_eq!((&results[0], &results[256], membership), (&Ok(true), &Ok(false), Ok(())));
    assert_eq!(results[257], Err(ChangeError::Unavailable(ChangeFailure::TooManyWaiting)));
    assert_eq!(node.limits().get("a").and_then(|(_, limit)| limit.max_debt), Some(256));
}
