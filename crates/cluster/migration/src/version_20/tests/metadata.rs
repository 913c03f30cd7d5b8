//! The entries and snapshots of the metadata group.

use tollgate_limiter::Correction;
use tollgate_metadata::guard::GuardEntry;
use tollgate_metadata::pause::Pause;
use tollgate_metadata::sharing::Sharing;
use tollgate_metadata::size_overrides::SizeBounds;
use tollgate_metadata::state::{Change as LiveChange, ClusterState, Command as LiveCommand, Successor};
use tollgate_metadata::version::{CLUSTER_VERSION, PREVIOUS_VERSION};
use tollgate_metadata::view::View;
use tollgate_raft::codec::{VERSION, decode, decode_next, encode};

use super::round_trip;
use crate::frozen::Frozen;
use crate::version_20::{Change, Command, read_metadata, write_metadata};

/// Reads a log and the state that it led to, from a fixture without version bytes. Returns the stored state and a replay
/// of the log, and leaves the rest of the fixture.
fn stored_and_replayed(fixture: &mut Vec<u8>) -> [ClusterState; 2] {
    let versioned = |bytes: &[u8]| [&[VERSION], bytes].concat();
    let mut rest = &versioned(fixture)[..];
    let log = decode_next::<Vec<Command>>(&mut rest).expect("the log decodes").up().expect("it has a counterpart");
    let mut replayed = ClusterState::default();
    for command in &log {
        replayed.apply(command);
    }

    let snapshot = versioned(rest);
    let mut rest = &read_metadata(&snapshot).expect("the state is read")[..];
    let stored = decode_next(&mut rest).expect("the state decodes");
    *fixture = rest.to_vec();
    [stored, replayed]
}

fn located() -> [ClusterState; 2] {
    stored_and_replayed(&mut include_bytes!("../../../fixtures/locations-extensions-7.bin").to_vec())
}

#[test]
fn stored_locations_replay_to_the_same_placement() {
    let [stored, replayed] = located();
    assert_eq!(stored.nodes().len(), 8);
    assert_eq!((View::of(&stored), encode(&stored)), (View::of(&replayed), encode(&replayed)));
}

#[test]
fn stored_sharing_replays_to_the_same_state() {
    let mut fixture = include_bytes!("../../../fixtures/sharing-extensions-9.bin").to_vec();
    for sharing in [Sharing::Converted, Sharing::SinceFounding] {
        let [stored, replayed] = stored_and_replayed(&mut fixture);
        assert_eq!((stored.sharing(), stored.cluster_version()), (sharing, PREVIOUS_VERSION));
        assert_eq!(encode(&stored), encode(&replayed));
    }
    assert!(fixture.is_empty());
}

#[test]
fn the_entries_of_each_extension_are_read() {
    let bounds = GuardEntry::Bounds { lane: "a:b".to_owned(), to: Some(SizeBounds { min: 2, max: 5 }) };
    let entry = round_trip::<Change>("0b09000000050000000300000000000000613a62010200000005000000");
    assert!(matches!(entry, LiveChange::Guard(stored) if stored == bounds));
    assert!(matches!(round_trip::<Change>("0b140000000200000000000000"), LiveChange::CancelRemoval(2)));
    assert!(matches!(round_trip::<Change>("0b15000000"), LiveChange::RaiseVersion(PREVIOUS_VERSION)));
    assert!(matches!(round_trip::<Change>("0b1600000005000000"), LiveChange::SetReplication(5)));
    assert!(matches!(round_trip::<Change>("0b170000000700000000000000"), LiveChange::NoteBackup(7)));
    assert!(matches!(round_trip::<Change>("0b190000000c00000000000000"), LiveChange::Resume(12)));

    let bucket = "01000000000000006c0100000000000000700000000000000000";
    let (subtraction, effect) = ("0200000003000000000000000400000000000000", "03000000000000000000000000000000");
    let entry = round_trip::<Change>(&format!("0b18000000{bucket}{subtraction}{effect}010400000000000000"));
    let LiveChange::NoteCorrection(noted) = entry else { panic!("another change") };
    assert_eq!((noted.correction, noted.ledger), (Correction::Subtract { units: 3, floor: 4 }, Some(4)));
}

#[test]
fn a_snapshot_has_the_layout_of_its_cluster_version() {
    /// The end of a header: the time of the backup, then a pause from 9 to 12.
    const BACKUP_AND_PAUSE: &[u8] = b"\x01\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01\x0c\0\0\0\0\0\0\0";

    let [mut state, _] = located();
    let successor = Successor { cluster: 2, node: 1, peer: "a".to_owned(), instance: 3, at_ms: 9, backup_ms: Some(7) };
    state.succeed(&successor, 0);
    state.apply(&LiveCommand::Change(100, LiveChange::Resume(12)));
    for start in [[11, 5], [21, 11]] {
        let stored = write_metadata(&encode(&state));
        assert_eq!(stored[..2], start);
        assert_eq!(stored.windows(BACKUP_AND_PAUSE.len()).any(|it| it == BACKUP_AND_PAUSE), start[0] == 11);
        let read: ClusterState = decode(&read_metadata(&stored).expect("it is read")).expect("it decodes");
        assert_eq!(read.pause(), Some(Pause { since_ms: 9, until_ms: Some(12) }));
        assert_eq!(encode(&read), encode(&state));
        state.apply(&LiveCommand::Change(101, LiveChange::RaiseVersion(CLUSTER_VERSION)));
    }
}
