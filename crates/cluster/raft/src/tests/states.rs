//! What readers observe of a state in memory and of one on disk.

use std::sync::Arc;

use tollgate_storage::{MemoryRecords, RecordStorages};

use super::harness::{GROUP, Text, command, log_id, ms};
use crate::arrivals::{Arrivals, RecordArrivals};
use crate::group_state::{GroupState, ReplicatedState, SnapshotSource, StoredState};
use crate::{Replicated, Stored};

/// Of three entries, only the second came from its proposer.
fn arrivals() -> Arc<Arrivals<()>> {
    let arrivals = Arc::new(Arrivals::new(Arc::new(|| ())));
    arrivals.arrived(&[(0, false), (1, true), (2, false)]);
    arrivals
}

fn in_memory(commands: &[&str]) -> Arc<Replicated<Text>> {
    let state = Replicated::new(arrivals());
    for (index, text) in (0..).zip(commands) {
        state.apply(log_id(index), &command(index, text).payload, false).expect("the command decodes");
    }
    Arc::new(state)
}

async fn on_disk(disk: &MemoryRecords, commands: &[&str]) -> Arc<Stored<Text>> {
    let records = disk.open_records(GROUP).await.expect("the records open");
    let state = Arc::new(Stored::open(records, arrivals()).expect("the records are readable"));
    for (index, text) in (0..).zip(commands) {
        Arc::clone(&state).apply(vec![(command(index, text), false)]).await.expect("the command decodes");
    }
    state
}

#[tokio::test]
async fn fingerprints_are_equal_exactly_for_equal_states() {
    let fingerprints = async |last, wanted| {
        let commands = ["a", "b", last];
        [
            in_memory(&commands).fingerprint(|index| index == wanted),
            on_disk(&MemoryRecords::default(), &commands).await.fingerprint(|index| index == wanted),
        ]
    };
    let (first, other) = (fingerprints("c", 2).await, fingerprints("d", 2).await);

    assert!(matches!(first, [Some((2, _)), Some((2, _))]));
    assert_eq!(first, fingerprints("c", 2).await);
    assert!(first[0] != other[0] && first[1] != other[1]);
    assert_eq!(fingerprints("c", 1).await, [None, None]);
}

#[tokio::test]
async fn each_command_notifies_readers_and_inherits_is_from_proposer() {
    for (count, is_from_proposer) in [(1, false), (2, true), (3, true)] {
        let commands = vec!["a"; count];
        let (memory, disk) = (in_memory(&commands), on_disk(&MemoryRecords::default(), &commands).await);

        assert_eq!([*memory.watch().borrow(), *disk.watch().borrow()], [count as u64; 2]);
        for arrival in [memory.read_arrival(|_| ()).1, disk.last_arrival()] {
            assert_eq!(arrival.map(|arrival| arrival.is_from_proposer), Some(is_from_proposer));
        }
    }
}

#[test]
fn an_installed_snapshot_notifies_readers_but_is_not_from_the_proposer() {
    let (state, snapshot) = (in_memory(&[]), in_memory(&["a", "b"]).snapshot(&mut |_| ()).1);
    Arc::clone(&state).decode(&snapshot).expect("the snapshot decodes")(SnapshotSource::Leader);

    assert_eq!(*state.changes().borrow(), 1);
    assert_eq!(state.read_arrival(|_| ()).1.map(|arrival| arrival.is_from_proposer), Some(false));
    let text = state.try_read_for(ms(0)).expect("the state is unlocked");
    assert_eq!(text.0, "ab");
}

#[tokio::test]
async fn saved_records_survive_a_crash_with_their_position() {
    for count in [1, 2] {
        let (disk, last) = (MemoryRecords::default(), Some(log_id(count as u64 - 1)));
        let (meta, _) = on_disk(&disk, &vec!["a"; count]).await.synced_view().await.expect("the records sync");
        disk.crash();
        assert_eq!((meta.last_log_id, on_disk(&disk, &[]).await.applied().0), (last, last));
    }
}
