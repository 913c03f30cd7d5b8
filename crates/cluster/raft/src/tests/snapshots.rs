//! When snapshots are taken, and how they are split and received.

use std::sync::Arc;

use bytes::Bytes;
use openraft::raft::SnapshotResponse;
use tollgate_kv::Store;
use tollgate_storage::{LogBatch, MemoryRecords, RecordStorages, Storage};

use super::harness::{ENTRY_BYTES, GROUP, Node, SNAPSHOT_LOG_BYTES, Text, command, commit, entries, log_id, run, vote};
use crate::calls::{RaftRequest, SnapshotPart};
use crate::codec::{decode, encode};
use crate::snapshot_parts::{SnapshotParts, part_bytes};
use crate::type_config::{AppendEntries, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig, Vote};
use crate::{Founding, GroupEvent, GroupStartError, RaftRejection, Replica};

/// Returns whether a compaction saves a snapshot.
async fn compacts(node: &Node, group: &Replica, is_requested: bool) -> bool {
    run(group, 10).await;
    node.events.lock().clear();
    group.compact(is_requested).await;
    run(group, 50).await;
    node.events.lock().iter().any(|event| matches!(event, GroupEvent::SnapshotSaved { .. }))
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(log_id(index)), ..SnapshotMeta::default() }
}

async fn receive(node: &Node, part: SnapshotPart) -> Result<Vote, RaftRejection> {
    node.receive::<SnapshotResponse<TypeConfig>>(RaftRequest::Snapshot(part)).await.map(|response| response.vote)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_due_once_the_log_exceeds_its_threshold() {
    for (is_requested, threshold) in [(true, 64 << 10), (false, SNAPSHOT_LOG_BYTES)] {
        for (bytes, is_due) in [(threshold, false), (threshold + 1, true)] {
            let (in_memory, on_disk) = (Node::new(), Node::new());
            let records = MemoryRecords::default().open_records(GROUP).await.expect("the records open");
            let stored = on_disk
                .host
                .open_stored::<Text>(GROUP, Founding::LateFounder, Arc::new(|| ()), records)
                .await
                .expect("the group opens");
            let group = in_memory.open(Founding::LateFounder).await;
            assert_eq!(format!("{stored:?}"), "group 7");

            for (node, replica) in [(&in_memory, &**group), (&on_disk, &**stored)] {
                let entry = command(0, &"x".repeat(bytes - ENTRY_BYTES));
                node.append(AppendEntries { entries: vec![entry], leader_commit: Some(log_id(0)), ..entries(0..0) })
                    .await
                    .expect("the group runs");
                assert_eq!(compacts(node, replica, is_requested).await, is_due, "{bytes} bytes");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_retains_16_entries_and_the_next_waits_until_the_log_outgrows_the_state() {
    let node = Node::new();
    let group = node.found(1).await;
    for _ in 0..30 {
        commit(&group, SNAPSHOT_LOG_BYTES / 10).await;
    }
    assert!(compacts(&node, &group, false).await);
    assert_eq!(node.storage.log_bounds(GROUP), Some(16..=31));

    commit(&group, 2 * SNAPSHOT_LOG_BYTES).await;
    assert!(!compacts(&node, &group, false).await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_does_not_repeat_a_snapshot_that_purged_nothing() {
    let node = Node::new();
    let group = node.found(1).await;
    commit(&group, 2 * SNAPSHOT_LOG_BYTES).await;
    assert!(compacts(&node, &group, true).await);
    assert!(!compacts(&node, &group, true).await);

    commit(&group, ENTRY_BYTES).await;
    assert!(compacts(&node, &group, true).await);
}

#[tokio::test(start_paused = true)]
async fn a_group_does_not_open_with_a_gap_between_its_snapshot_and_its_log() {
    let node = Node::new();
    let group = node.open(Founding::LateFounder).await;
    let data = encode(&(Text::default(), Some(log_id(3)), StoredMembership::default()));
    assert_eq!(
        receive(&node, SnapshotPart { vote: vote(), meta: meta(3), offset: 0, data, is_last: true }).await,
        Ok(vote())
    );
    node.append(entries(4..6)).await.expect("the group runs");
    node.host.close(&group).await;

    let group = node.open(Founding::LateFounder).await;
    assert_eq!(group.applied_index(), 3);
    node.host.close(&group).await;

    let mut batch = LogBatch::new();
    batch.purge_to(GROUP, 4);
    node.storage.write(batch).await.expect("the log is writable");
    assert!(matches!(node.try_open(Founding::LateFounder).await, Err(GroupStartError::SnapshotLost { first: 5, .. })));
}

#[tokio::test(start_paused = true)]
async fn a_part_must_continue_the_same_snapshot_from_the_same_leader() {
    let node = Node::new();
    let group = node.open(Founding::LateFounder).await;
    let state = encode(&(Text("abc".to_owned()), Some(log_id(3)), StoredMembership::default()));
    let first = SnapshotPart { vote: vote(), meta: meta(3), offset: 0, data: state[..4].to_vec(), is_last: false };
    let last = SnapshotPart { offset: 4, data: state[4..].to_vec(), is_last: true, ..first.clone() };
    assert_eq!(receive(&node, last.clone()).await, Err(RaftRejection::PartMissing));
    assert_eq!(receive(&node, first).await, Ok(vote()));

    for other in [
        SnapshotPart { offset: 5, ..last.clone() },
        SnapshotPart { meta: meta(4), ..last.clone() },
        SnapshotPart { vote: Vote::new_committed(6, 2), ..last.clone() },
    ] {
        assert_eq!(receive(&node, other).await, Err(RaftRejection::PartMissing));
    }
    assert_eq!(receive(&node, last).await, Ok(vote()));
    assert_eq!(group.state().read(|text| text.0.clone()), "abc");
}

#[tokio::test]
async fn records_fill_each_part_and_an_oversized_one_travels_alone() {
    let records = MemoryRecords::default().open_records(GROUP).await.expect("the records open");
    let fill = |store: &mut dyn Store| {
        (0..).zip([30, 3, 3, 3, 4, 1]).try_for_each(|(key, bytes)| store.put(&[1, key], &vec![0; bytes]))
    };
    records.change(Box::new(fill)).await.expect("the records are writable");
    let mut parts = SnapshotParts::new(SnapshotData::Records(records.view().expect("the records are readable")))
        .expect("a view can be sent");

    for expected in [(vec![0], false), (vec![1, 2], false), (vec![3], false), (vec![4, 5], true)] {
        let (part, is_last) = parts.next(10).expect("the records are readable");
        let keys: Vec<u8> =
            decode::<Vec<(Bytes, Bytes)>>(&part).expect("the part decodes").iter().map(|(key, _)| key[1]).collect();
        assert_eq!((keys, is_last), expected);
    }
    assert_eq!([0, 500, crate::SNAPSHOT_LOG_BYTES].map(part_bytes), [1, 500, 1 << 20]);
}

#[tokio::test(start_paused = true)]
async fn a_node_rejects_a_snapshot_above_its_bound() {
    let node = Node::new();
    let _group = node.open(Founding::LateFounder).await;
    node.hosted.limit_snapshots(32);
    for (bytes, expected) in [(33, Err(RaftRejection::PartMissing)), (32, Ok(vote()))] {
        let part = SnapshotPart { vote: vote(), meta: meta(3), offset: 0, data: vec![0; bytes], is_last: false };
        assert_eq!(receive(&node, part).await, expected);
    }
}
