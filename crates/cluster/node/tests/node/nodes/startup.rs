//! Tests startups that must wait, retry or fail.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Limit, Scope};
use tollgate_node::{Bootstrap, NotReady, StartError, Startup, is_unmigrated_cluster};
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage};
use tollgate_transport::HelloRejection;

use super::cluster::{Cluster, slow, took};
use super::logs::Logs;
use crate::harness::sleep_ms;

fn through(contact: u64) -> Bootstrap {
    Bootstrap::Join { contact, address: format!("memory:{contact}") }
}

#[tokio::test(start_paused = true)]
async fn a_founder_waits_for_a_quorum_and_names_the_missing_nodes() {
    let (logs, cluster) = (Logs::capture(), Cluster::new(3, Vec::new()));
    assert!(timeout(Duration::from_secs(10), cluster.try_start(1, cluster.as_founder())).await.is_err());
    assert_eq!(
        logs.take("a quorum of founding nodes; no response from node 2 at memory:2; no response from node 3"),
        2
    );
    assert_eq!(cluster.wires.take("connect 1>"), 2);
}

#[tokio::test(start_paused = true)]
async fn the_cause_of_a_wait_is_published_when_it_changes() {
    let startup = Startup::default();
    let (mut wait, mut cause) = (startup.wait(), startup.cause.subscribe());
    for (text, is_new) in [("a", true), ("a", false), ("b", true)] {
        wait.report(text);
        let seen = cause.borrow_and_update();
        assert_eq!((seen.as_str(), seen.has_changed()), (text, is_new));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_node_retries_only_while_its_number_may_become_free() {
    for (joins, refusal, ms) in [
        (false, HelloRejection::OtherKey, 0),
        (false, HelloRejection::OtherData, 8_000),
        (true, HelloRejection::OtherKey, 0),
        (true, HelloRejection::OtherData, 20_000),
    ] {
        let cluster = Cluster::new(3, Vec::new());
        cluster.wires.state().refusals = [(2, refusal), (3, refusal)].into();
        let starting = cluster.try_start(1, if joins { through(2) } else { cluster.as_founder() });
        let error = took(cluster.timed(starting).await, ms..ms + 1_000).err().expect("it fails").to_string();
        assert!(error.contains(&format!("rejected by node 2: {refusal}")), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn founders_keep_waiting_for_their_first_election() {
    let cluster = Cluster::new(3, Vec::new());
    cluster.wires.lose(&["Raft"]);
    let mend = async {
        sleep_ms(35_000).await;
        cluster.wires.lose(&[]);
    };
    let start = |id| cluster.timed(cluster.try_start(id, cluster.as_founder()));
    let (first, second, ()) = tokio::join!(start(1), start(2), mend);
    assert!(took(first, 35_000..50_000).is_ok() && second.0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_preferred_leaders_win_the_first_elections() {
    let started = tokio::time::Instant::now();
    let cluster = Cluster::start(3, Vec::new()).await;
    let leaders = || cluster.nodes[&1].shard_status().iter().map(|shard| shard.leader).collect::<Vec<_>>();
    let first = took((leaders(), started.elapsed().as_millis()), 0..3_000);
    cluster.run(4_000).await;
    assert_eq!(leaders(), first);
}

#[tokio::test(start_paused = true)]
async fn a_late_founder_votes() {
    let mut cluster = Cluster::new(3, vec![slow("a")]);
    cluster.start_nodes(&[1, 2]).await;
    cluster.start_nodes(&[3]).await;
    assert_eq!(cluster.nodes[&3].joined_as(), None);
    cluster.kill(1).await;
    cluster.until_led().await;
    assert_eq!(cluster.admitted("ann").await, 10);
}

#[tokio::test(start_paused = true)]
async fn an_empty_directory_replaces_a_founder_only_after_its_removal() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.kill(3).await;
    assert_eq!(cluster.nodes[&1].membership().remove_node(3).await, Ok(()));
    cluster.run(20_000).await;
    cluster.replace_machine(3);
    cluster.start_nodes(&[3]).await;
    assert!(cluster.nodes[&3].joined_as().is_some());
    cluster.run(10_000).await;
    assert!(cluster.nodes.values().flat_map(|node| node.led_voters()).all(|(_, voters)| voters.len() == 3));
}

#[tokio::test(start_paused = true)]
async fn a_joiner_finds_the_leader_through_a_follower_and_adopts_the_shard_count() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let [leader, contact, other] = cluster.roles();
    cluster.configure = |options| options.shards = 9;
    cluster.replace_machine(4);
    cluster.wires.lose(&["Change"]);
    let mend = async {
        sleep_ms(500).await;
        cluster.wires.lose(&[]);
        [leader, contact, other].map(|id| cluster.wires.take(&format!("connect 4>{id}")))
    };
    let (joined, connections) = tokio::join!(cluster.timed(cluster.try_start(4, through(contact))), mend);
    let status = took(joined, 2_000..4_000).expect("it joins").cluster_status();
    assert_eq!((connections, status.shards.len(), status.nodes.len()), ([1, 1, 0], 4, 4));

    cluster.kill(other).await;
    cluster.configure = |options| options.startup.fixed.shards = Some(9);
    let restarted = cluster.try_start(other, cluster.as_founder()).await;
    assert!(matches!(restarted, Err(StartError::OtherSetting { key: "cluster.shards", configured: 9, created: 4 })));
    assert!(
        !is_unmigrated_cluster(&(Arc::new(cluster.storage(other).clone()) as _)).await.expect("memory does not fail")
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_registers_its_new_addresses() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.stop(2).await;
    cluster.configure = |options| options.http = "new:http".into();
    cluster.start_nodes(&[2]).await;
    cluster.stop(3).await;
    cluster.configure = |options| options.peer = "new:peer".into();
    cluster.start_nodes(&[3]).await;
    let nodes = cluster.nodes[&3].cluster_status().nodes;
    assert_eq!((nodes[1].http.as_deref(), &*nodes[2].peer), (Some("new:http"), "new:peer"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_replicates_nothing_before_it_has_checked_in() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.stop(3).await;
    cluster.wires.lose(&["CheckIn"]);
    assert!(cluster.timed(cluster.nodes[&1].limit_admin().put(slow("a"))).await.0.is_ok());
    cluster.wires.take("Raft");
    cluster.start_nodes_unready(&[3]).await;
    cluster.run(3_000).await;
    assert_eq!((cluster.nodes[&3].limits().len(), cluster.wires.take("Raft 3")), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_ready_until_its_file_is_applied() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    cluster.stop(3).await;
    cluster.limits = vec![slow("a")];
    cluster.wires.lose(&["Change"]);
    cluster.start_nodes_unready(&[3]).await;
    cluster.run(20_000).await;
    assert_eq!(cluster.nodes[&3].readiness(), Err(NotReady::NotApplied));
    cluster.wires.lose(&[]);
    cluster.run(3_000).await;
    assert_eq!((cluster.nodes[&3].readiness(), cluster.nodes[&1].limits().len()), (Ok(()), 1));
}

#[tokio::test(start_paused = true)]
async fn the_founders_register_their_locations() {
    let mut cluster = Cluster::new(3, Vec::new());
    cluster.configure = |options| options.location.region = Some(format!("r{}", options.identity.node));
    let cluster = cluster.started().await;
    let node = &cluster.nodes[&2];
    cluster.run(8_000).await;
    assert_eq!((node.location().region.as_deref(), node.survival().is_balanced), (Some("r2"), true));
    assert_eq!(node.limit_admin().put(Limit { scope: Scope::Region, ..slow("a") }).await, Ok(true));
    for id in 1..=3 {
        let verdict = cluster.acquire(id, "ann", 10).await;
        assert!(verdict.allowed && node.home_shards(&format!("r{id}")).contains(&verdict.limits[0].shard));
        let (region, ann) = (node.region(&format!("r{id}")), [("user".into(), "ann".into())].into());
        assert!(
            matches!(node.buckets().status_in(region.as_ref(), "a", "app", &ann).await, Ok(Some(status)) if status.remaining == 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_identity_in_encoding_3_is_rewritten_at_startup() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::start(nodes, Vec::new()).await;
        cluster.kill(1).await;
        let (storage, mut batch) = (cluster.storage(1).clone(), LogBatch::new());
        let identity = || storage.metadata(GroupId(0), MetadataKey::Identity).expect("an identity");
        batch.put_metadata(GroupId(0), MetadataKey::Identity, [&[3], &identity()[1..]].concat());
        storage.write(batch).await.expect("memory does not fail");
        assert_eq!(is_unmigrated_cluster(&(Arc::new(storage.clone()) as _)).await.ok(), Some(nodes > 1));

        let logs = Logs::capture();
        cluster.start_nodes(&[1]).await;
        assert_eq!((identity()[0], logs.take("migrating the data directory")), (tollgate_node::ENCODING_VERSION, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_not_ready_until_its_leaders_contact_its_replicas() {
    let mut cluster = Cluster::settled(3, Vec::new(), |_| ()).await;
    let [_, silent, restarted] = cluster.roles();
    cluster.stop(restarted).await;
    cluster.run(1_500).await;
    cluster.wires.lose(&[&format!("Raft {silent}>{restarted}")]);
    cluster.start_nodes_unready(&[restarted]).await;
    cluster.run(1_500).await;
    assert!(matches!(cluster.nodes[&restarted].readiness(), Err(NotReady::CatchingUp(_))));
    cluster.wires.lose(&[]);
    cluster.until_led().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_first_join_waits_for_measured_round_trips() {
    let mut cluster = Cluster::settled(2, Vec::new(), |options| options.round_trip = None).await;
    (1..=2).for_each(|id| cluster.set_delay(id, Duration::from_millis(40)));
    cluster.join(3).await;
    let (node, second) = (&cluster.nodes[&3], Duration::from_secs(1));
    assert_eq!(node.round_trips().len(), 2);
    assert!(node.extend_timeout(second, 2) >= second + Duration::from_millis(80));

    cluster.kill(3).await;
    cluster.wires.lose(&["CheckIn"]);
    assert!(took(cluster.timed(cluster.try_start(3, through(1))).await, 0..20).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_standalone_node_is_ready_with_its_location_when_it_has_started() {
    let mut cluster = Cluster::new(1, Vec::new());
    cluster.configure = |options| options.location.region = Some("east".into());
    for _ in 0..2 {
        let node = cluster.try_start(1, Bootstrap::Alone).await.expect("it starts");
        assert_eq!(node.readiness(), Ok(()));
        cluster.run(300).await;
        assert!(node.region("east").is_some());
        node.crash().await;
    }
}

#[tokio::test(start_paused = true)]
async fn regional_limits_are_pending_until_the_nodes_region_is_committed() {
    let mut cluster = Cluster::settled(3, vec![Limit { scope: Scope::Region, ..slow("a") }], |_| ()).await;
    cluster.stop(3).await;
    cluster.configure = |options| options.location.region = Some("east".into());
    cluster.wires.lose(&["Change"]);
    cluster.start_nodes_unready(&[3]).await;
    for is_pending in [true, false] {
        cluster.run(3_000).await;
        assert_eq!(cluster.nodes[&3].is_region_pending(), is_pending);
        cluster.wires.lose(&[]);
    }
}
