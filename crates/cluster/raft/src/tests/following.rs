//! How a replica responds to leaders and candidates.

use futures::FutureExt;
use openraft::Membership;
use openraft::entry::RaftEntry;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use tokio::time::timeout;

use super::harness::{GROUP, Node, entries, log_id, ms, run, vote};
use crate::calls::{Call, RaftRequest, SnapshotPart};
use crate::type_config::{AppendEntries, Entry, LogId, SnapshotMeta, TypeConfig, Vote};
use crate::wire::{AppendResponse, Candidacy};
use crate::{Founding, RaftCall, RaftRejection, leadership};

fn candidacy(term: u64) -> Candidacy {
    Candidacy { vote: Vote::new(term, 2), last_log_id: None, is_transfer: false }
}

/// A snapshot up to entry 1 without data, for replicas that do not install it.
fn snapshot() -> RaftRequest {
    let meta = SnapshotMeta { last_log_id: Some(log_id(1)), ..SnapshotMeta::default() };
    RaftRequest::Snapshot(SnapshotPart { vote: vote(), meta, offset: 0, data: Vec::new(), is_last: true })
}

/// The first entry of a group of three.
fn founding_entry() -> AppendEntries {
    let members = Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
    AppendEntries { entries: vec![Entry::new_membership(log_id(0), members)], ..entries(0..0) }
}

#[tokio::test(start_paused = true)]
async fn votes_entries_and_snapshots_are_acknowledged_only_after_their_sync() {
    let node = Node::new();
    let group = node.open(Founding::LateFounder).await;
    node.append(entries(0..1)).await.expect("the group runs");
    let candidacy = Candidacy { last_log_id: Some(log_id(9)), ..candidacy(6) };

    for request in [RaftRequest::Append(entries(1..3)), snapshot(), RaftRequest::Vote(candidacy)] {
        run(&group, 2_000).await;
        node.storage.syncs.close();
        let name = format!("{request:?}");
        let mut response = node.hosted.handle(2, RaftCall(Call::Group(GROUP.0, request)));
        assert!(timeout(ms(100), &mut response).await.is_err(), "{name}");
        node.storage.syncs.open(&Ok(()));
        assert!(timeout(ms(100), response).await.is_ok(), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_rejects_requests_until_it_has_capacity() {
    let node = Node::new();
    let group = node.open(Founding::LateFounder).await;
    node.storage.capacity.close();
    let mut appending = node.append(entries(0..1)).boxed();
    assert!(timeout(ms(100), &mut appending).await.is_err() && group.is_write_blocked());
    assert_eq!(node.heartbeat(vote()).await, Err(RaftRejection::DiskFull));
    assert_eq!(node.receive::<()>(RaftRequest::Vote(candidacy(6))).await, Err(RaftRejection::DiskFull));

    node.storage.capacity.open(&Ok(()));
    assert_eq!(appending.await, Ok(AppendResponse::Success));
    assert!(!group.is_write_blocked());
}

#[tokio::test(start_paused = true)]
async fn a_stalled_disk_confirms_no_leader_until_it_recovers() {
    let node = Node::new();
    let _group = node.open(Founding::LateFounder).await;
    node.append(entries(0..1)).await.expect("the group runs");
    node.storage.syncs.close();
    let mut appending = node.append(entries(1..2)).boxed();

    for (waited_ms, expected) in [(500, Ok(AppendResponse::Success)), (1_000, Err(RaftRejection::DiskFull))] {
        assert!(timeout(ms(waited_ms), &mut appending).await.is_err());
        assert_eq!(node.heartbeat(vote()).await, expected, "after {waited_ms} more ms");
    }

    node.storage.syncs.open(&Ok(()));
    assert_eq!(appending.await, Ok(AppendResponse::Success));
    assert_eq!(node.heartbeat(vote()).await, Ok(AppendResponse::Success));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_names_its_cause() {
    let node = Node::new();
    assert_eq!(node.heartbeat(vote()).await, Err(RaftRejection::NotHosted));
    assert_eq!(node.append(entries(0..1)).await, Err(RaftRejection::NotHosted));

    let group = node.open(Founding::LateFounder).await;
    let from_the_future = vec![Entry::new_blank(LogId::new(leadership(6, 2), 0))];
    assert_eq!(node.heartbeat(Vote::new_committed(5, 3)).await, Err(RaftRejection::Implausible));
    assert_eq!(
        node.append(AppendEntries { entries: from_the_future, ..entries(0..0) }).await,
        Err(RaftRejection::Implausible)
    );
    assert_eq!(node.receive::<()>(RaftRequest::Vote(candidacy(u64::MAX))).await, Err(RaftRejection::Implausible));
    assert_eq!(group.term(), 0);

    group.stop().await;
    assert_eq!(node.heartbeat(vote()).await, Err(RaftRejection::Stopped));
}

#[tokio::test(start_paused = true)]
async fn only_heartbeats_of_the_current_leader_prevent_a_campaign() {
    let node = Node::new();
    let group = node.open(Founding::LateFounder).await;
    node.peers.lock().silent = [2, 3].into();
    node.append(founding_entry()).await.expect("the group runs");

    for (term, campaigns) in [(5, false), (4, true)] {
        for _ in 0..30 {
            node.heartbeat(Vote::new_committed(term, 2)).await.expect("the group runs");
            run(&group, 100).await;
        }
        assert_eq!(node.peers.lock().requests().any(|request| matches!(request, RaftRequest::PreVote(_))), campaigns);
    }
    assert_eq!(group.term(), 5, "a failed pre-vote does not raise the term");
}

#[tokio::test(start_paused = true)]
async fn a_joined_replica_takes_part_in_elections_once_its_log_reaches_the_fence() {
    let node = Node::new();
    let group = node.open(Founding::Joined).await;
    assert!(group.has_joined() && !group.has_recovered());
    assert_eq!(node.receive::<()>(snapshot()).await, Err(RaftRejection::NotHosted));

    let leader_commit = Some(log_id(2));
    let transfer = |last| RaftRequest::TransferLeader(TransferLeaderRequest::new(vote(), 3, Some(log_id(last))));
    node.append(AppendEntries { leader_commit, ..founding_entry() }).await.expect("the group runs");
    run(&group, 3_000).await;
    assert_eq!((group.leadership(), group.has_recovered()), (None, false));
    assert_eq!(node.receive::<()>(transfer(1)).await, Err(RaftRejection::NotHosted));

    node.append(AppendEntries { leader_commit, ..entries(1..3) }).await.expect("the group runs");
    run(&group, 10).await;
    assert!(group.has_recovered());
    assert!(node.receive::<TransferLeaderResponse<TypeConfig>>(transfer(2)).await.is_ok());
    run(&group, 3_000).await;
    assert!(group.leadership().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_fence_depends_on_how_the_replica_first_started() {
    for (first, second, has_fence) in
        [(Founding::Joined, Founding::LateFounder, true), (Founding::LateFounder, Founding::Joined, false)]
    {
        let node = Node::new();
        let group = node.open(first).await;
        if !has_fence {
            node.heartbeat(vote()).await.expect("the vote is stored");
        }
        node.host.close(&group).await;
        assert_eq!(node.open(second).await.has_joined(), has_fence);
    }
}
