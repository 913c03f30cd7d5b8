//! Elections, confirmations, heartbeats and the end of a replica.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use tollgate_storage::StorageError;

use super::harness::{GROUP, Node, commit, ms, run, vote};
use crate::calls::{Call, RaftRequest};
use crate::{Founding, GroupEvent, Machine, ProposeError, leadership};

#[tokio::test(start_paused = true)]
async fn a_replica_reports_its_role_and_each_change_of_it() {
    let node = Node::new();
    let group = node.found(3).await;
    let changes = Arc::new(Mutex::new(Vec::new()));
    let (gains, losses) = (Arc::clone(&changes), Arc::clone(&changes));
    let _watch =
        group.watch_leadership(move |gained| gains.lock().push(Some(gained)), move || losses.lock().push(None));
    commit(&group, 100).await;
    run(&group, 10).await;

    assert_eq!(
        (group.leadership(), group.leader(), group.term(), group.applied_index()),
        (Some(leadership(1, 1)), Some(1), 1, 2)
    );
    assert!(group.is_running() && group.has_recovered() && !group.has_joined());
    assert!(group.describe().contains("Leader"), "{}", group.describe());
    assert_eq!(format!("{group:?}"), "group 7");

    node.heartbeat(vote()).await.expect("the group runs");
    run(&group, 10).await;
    assert_eq!((group.leadership(), group.leader(), group.term()), (None, Some(2), 5));
    assert_eq!((group.confirmed_at(), group.acknowledged()), (None, None));
    assert_eq!(*changes.lock(), [Some(leadership(1, 1)), None]);

    let proposed = Instant::now();
    assert!(matches!(group.propose(leadership(1, 1), &String::new()).await, Err(ProposeError::NotLeader)));
    assert_eq!(proposed.elapsed(), ms(0), "an ended leadership is not retried");
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_unconfirmed_until_it_has_applied_its_own_entry() {
    let node = Node::new();
    node.peers.lock().max_entries = Some(0);
    let group = node.found(3).await;
    let leadership = group.leadership().expect("the node is elected");

    assert!(group.acknowledged().is_some_and(|(_, at)| at.is_some()), "heartbeats are acknowledged");
    assert_eq!(group.confirmed_at(), None);
    assert!(timeout(ms(100), group.caught_up(leadership)).await.is_err());

    node.peers.lock().max_entries = None;
    assert!(timeout(ms(1_000), group.caught_up(leadership)).await.is_ok());
    assert!(group.confirmed_at().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_ages_without_a_quorum_unless_the_leader_is_the_only_voter() {
    for (voters, age) in [(1, ms(0)..=ms(0)), (3, ms(500)..=ms(510))] {
        let (node, started) = (Node::new(), Instant::now());
        let group = node.found(voters).await;
        node.peers.lock().silent = [2, 3].into();
        run(&group, 500).await;

        let confirmed = group.confirmed_at().expect("the leader was confirmed");
        assert!(age.contains(&confirmed.elapsed()), "{voters} voters: {:?}", confirmed.elapsed());
        assert_eq!(group.acknowledged(), Some((leadership(1, 1), Some(confirmed - started))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_suspends_its_heartbeats_and_then_probes() {
    let node = Node::new();
    let group = node.found(3).await;
    node.peers.lock().silent = [2, 3].into();

    for (span_ms, sends) in [(800, true), (200, true), (1_300, false), (400, true)] {
        node.peers.lock().calls.clear();
        run(&group, span_ms).await;
        assert_eq!(!node.peers.lock().calls.is_empty(), sends, "for {span_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn raft_is_configured_for_shared_heartbeats_and_explicit_snapshots() {
    let group = Node::new().found(1).await;
    let config = group.raft().config();

    assert_eq!(
        (config.cluster_name.as_str(), config.enable_heartbeat, config.log_stage_capacity),
        ("tollgate", false, Some(1))
    );
    assert_eq!(config.snapshot_policy, openraft::SnapshotPolicy::Never);
    assert!(config.heartbeat_interval > 200, "it is also the timeout of an append");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_needs_a_new_term_and_only_a_sole_voter_campaigns_immediately() {
    for (voters, expected) in [(1, Some(leadership(2, 1))), (3, None)] {
        let node = Node::new();
        let group = node.found(voters).await;
        node.host.close(&group).await;
        assert!(!group.is_running() && node.hosted.replica(GROUP.0).is_none());

        assert_eq!(node.found(voters).await.leadership(), expected, "{voters} voters");
        assert!(!node.events.lock().contains(&GroupEvent::Failed), "a shutdown is no failure");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fallback_founder_waits_for_its_delay() {
    let group = Node::new().open(Founding::Voters { voters: [1, 2].into(), after: ms(700) }).await;
    run(&group, 600).await;
    assert_eq!(group.voters(), [].into());
    run(&group, 100).await;
    assert_eq!(group.voters(), [1, 2].into());
}

#[tokio::test(start_paused = true)]
async fn a_transfer_names_its_target() {
    let node = Node::new();
    let group = node.found(3).await;
    group.transfer(3).await;
    sleep(ms(10)).await;

    assert!(
        node.peers
            .lock()
            .requests()
            .any(|request| matches!(request, RaftRequest::TransferLeader(request) if *request.to_node_id() == 3))
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_fails_the_proposal_and_stops_the_group() {
    let node = Node::new();
    let (group, command) = (node.found(1).await, String::new());
    node.storage.syncs.close();
    let mut proposing = group.propose(leadership(1, 1), &command).boxed();
    assert!(timeout(ms(100), &mut proposing).await.is_err(), "a commit waits for its sync");

    node.storage.syncs.open(&Err(StorageError::Failed { reason: "an I/O error".to_owned() }));
    assert!(matches!(proposing.await, Err(ProposeError::Stopped(_))));
    sleep(ms(10)).await;
    assert_eq!((group.is_running(), group.acknowledged()), (false, None));
    assert_eq!(node.events.lock().last(), Some(&GroupEvent::Failed));
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_raft_is_reported_as_a_failure() {
    let node = Node::new();
    let group = node.found(1).await;
    *node.storage.panics.lock() = true;
    assert!(group.propose(leadership(1, 1), &String::new()).await.is_err());

    sleep(ms(10)).await;
    assert_eq!((group.is_running(), group.acknowledged()), (false, None));
    assert_eq!(node.events.lock().last(), Some(&GroupEvent::Failed));
}

#[tokio::test(start_paused = true)]
async fn stopping_times_out_on_a_full_disk_and_completes_later() {
    let node = Node::new();
    let group = node.found(1).await;
    node.storage.capacity.close();
    assert!(timeout(ms(10), commit(&group, 100)).await.is_err());

    let began = Instant::now();
    group.stop().await;
    assert_eq!(began.elapsed(), ms(2_000));

    node.storage.capacity.open(&Ok(()));
    sleep(ms(10)).await;
    assert!(!group.is_running());
}

#[tokio::test(start_paused = true)]
async fn a_proposal_outlasts_a_short_wait_for_the_quorums_acknowledgement() {
    let node = Node::new();
    let group = node.found(3).await;
    sleep(ms(700)).await;
    let heartbeats = async {
        sleep(ms(10)).await;
        run(&group, 50).await;
    };
    tokio::join!(commit(&group, 100), heartbeats);
    assert_eq!(group.applied_index(), 2);
}

#[derive(Clone, Default, Deserialize, Serialize)]
struct Lagging;

impl Machine for Lagging {
    type Command = ();
    type Applied = ();
    type Reading = ();

    const FOLLOWER_LAG: Duration = ms(20);

    fn apply(&mut self, (): &()) {}

    fn encoded_bytes(&self) -> usize {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_commits_is_announced_once_within_the_follower_lag() {
    let node = Node::new();
    let founding = Founding::Voters { voters: [1, 2].into(), after: Duration::ZERO };
    let group = node
        .host
        .open::<Lagging>(GROUP, founding, Arc::new(|| ()), Box::new(|state| state))
        .await
        .expect("the group opens");
    run(&group, 100).await;
    let propose = async |count| {
        for _ in 0..count {
            group.propose(leadership(1, 1), &()).await.expect("a quorum responds");
        }
    };
    propose(3).await;
    node.peers.lock().calls.clear();

    propose(50).await;
    sleep(Lagging::FOLLOWER_LAG + ms(3)).await;
    let calls = &node.peers.lock().calls;
    let empty = calls.iter().filter_map(|(call, _)| if let Call::Heartbeats(all) = call { Some(all) } else { None });
    let announced: Vec<_> = empty.flatten().map(|(_, request)| request.leader_commit.map(|id| id.index)).collect();
    assert_eq!(announced, [Some(group.applied_index())]);
}
