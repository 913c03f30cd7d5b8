//! The preconditions of membership changes and leadership transfers.

use std::collections::BTreeSet;

use futures::FutureExt;
use tokio::time::{sleep, timeout};

use super::harness::{Node, commit, ms, run, vote};

#[tokio::test(start_paused = true)]
async fn a_learner_votes_only_once_it_has_the_whole_log() {
    let node = Node::new();
    let (group, voters, none) = (node.found(1).await, [1, 2].into(), BTreeSet::new());
    group.change_members(&[1].into(), &[2].into()).await.expect("a learner is added");
    run(&group, 50).await;
    node.peers.lock().silent = [2].into();
    commit(&group, 100).await;
    run(&group, 10).await;

    let mut changing = group.change_members(&voters, &none).boxed();
    assert!(timeout(ms(1_000), &mut changing).await.is_err() && group.is_changing_members());
    assert!(matches!(timeout(ms(30_000), changing).await, Ok(Err(_))));
    assert_eq!((group.voters(), group.members(), group.is_changing_members()), ([1].into(), [1, 2].into(), false));

    node.peers.lock().silent.clear();
    group.change_members(&voters, &none).await.expect("the learner catches up");
    assert_eq!(group.voters(), voters);
}

#[tokio::test(start_paused = true)]
async fn a_change_demotes_and_removes_voters() {
    let group = Node::new().found(3).await;
    group.change_members(&[1, 4].into(), &[2].into()).await.expect("all nodes respond");
    run(&group, 50).await;

    assert_eq!((group.voters(), group.members(), group.successors()), ([1, 4].into(), [1, 2, 4].into(), vec![4]));
    assert!(group.is_settled());
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_stops_waiting_for_its_learner() {
    let node = Node::new();
    let (group, voters, none) = (node.found(3).await, [1, 2, 4].into(), BTreeSet::new());
    node.peers.lock().silent = [4].into();
    let mut changing = group.change_members(&voters, &none).boxed();
    assert!(timeout(ms(100), &mut changing).await.is_err());

    node.heartbeat(vote()).await.expect("the group runs");
    let error = timeout(ms(100), changing).await.expect("the wait ends").expect_err("the change fails");
    assert!(error.to_string().ends_with("lost leadership"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_change_is_unsettled_until_a_retry_completes_it() {
    let node = Node::new();
    // A change of only one voter needs no joint consensus.
    let (group, voters, none) = (node.found(1).await, [1, 2, 3].into(), BTreeSet::new());
    group.change_members(&[1].into(), &[2, 3].into()).await.expect("the learners are added");
    run(&group, 50).await;
    node.peers.lock().silent = [2, 3].into();
    assert!(timeout(ms(100), group.change_members(&voters, &none)).await.is_err());
    node.peers.lock().silent.clear();
    run(&group, 500).await;
    assert_eq!((group.is_joint(), group.is_settled()), (true, false));

    group.change_members(&voters, &none).await.expect("all nodes respond");
    run(&group, 50).await;
    assert_eq!((group.is_joint(), group.is_settled()), (false, true));
}

#[tokio::test(start_paused = true)]
async fn a_membership_is_unsettled_until_it_commits_and_every_member_has_it() {
    let node = Node::new();
    let group = node.found(3).await;
    node.peers.lock().silent = [3].into();
    group.change_members(&[1, 2, 3].into(), &[4].into()).await.expect("a quorum responds");
    run(&group, 50).await;
    assert!(!group.is_settled());
    node.peers.lock().silent.clear();
    run(&group, 500).await;
    assert!(group.is_settled());

    let node = Node::new();
    let group = node.found(1).await;
    node.storage.syncs.close();
    assert!(timeout(ms(100), group.change_members(&[1].into(), &[2].into())).await.is_err());
    assert!(!group.is_settled());
}

#[tokio::test(start_paused = true)]
async fn a_successor_lags_by_at_most_64_entries() {
    let node = Node::new();
    let group = node.found(3).await;
    node.peers.lock().silent = [3].into();

    for lag in 1..=65 {
        commit(&group, 100).await;
        sleep(ms(5)).await;
        assert_eq!(group.successors(), if lag <= 64 { vec![2, 3] } else { vec![2] }, "{lag} entries behind");
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_voter_is_a_successor_once_it_has_an_entry_of_this_term() {
    let node = Node::new();
    node.peers.lock().spans_regions = true;
    node.peers.lock().silent = [3].into();
    assert_eq!(node.found(3).await.successors(), [2]);
}
