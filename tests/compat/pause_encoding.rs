//! Pins the stored bytes of encoding extension 13: the pause of a restored cluster. Never rewrite these constants.

use std::collections::BTreeMap;

use tollgate_metadata::pause::Pause;
use tollgate_metadata::state::{Change, ClusterState, Command, Identity, Successor};
use tollgate_node::{AuditEvent, decode, encode};

use crate::sizing_encoding::read;

/// The start of a metadata snapshot: the encoding's version, and the tag that announces a pause.
const TAG: [u8; 2] = [0x0b, 5];

/// The end of its header: the time of the backup, then a pause from 9 to 12.
const BACKUP_AND_PAUSE: &[u8] = b"\x01\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01\x0c\0\0\0\0\0\0\0";

fn successor(backup_ms: Option<i64>) -> ClusterState {
    let founders = BTreeMap::from([(1, "a".to_owned())]);
    let identity = Identity { cluster: 1, secret: [0; 32], shards: 1, job_groups: 1, replication: 3, founders };
    let mut state = ClusterState::default();
    state.apply(&Command::FoundShared(identity));
    state.succeed(&Successor { cluster: 2, node: 1, peer: "a".to_owned(), instance: 3, at_ms: 9, backup_ms }, 0);
    state
}

#[test]
fn the_encoding_of_a_pause_is_stable() {
    let resume: Change = read("0b190000000c00000000000000");
    assert!(matches!(resume, Change::Resume(12)));
    assert_eq!(read::<AuditEvent>("0b18000000"), AuditEvent::Resumed);

    let mut state = successor(Some(7));
    state.apply(&Command::Change(1, resume));
    let bytes = encode(&state);
    assert!(bytes.starts_with(&TAG) && bytes.windows(BACKUP_AND_PAUSE.len()).any(|part| part == BACKUP_AND_PAUSE));
    let stored: ClusterState = decode(&bytes).expect("the state decodes");
    assert_eq!(stored.pause(), Some(Pause { since_ms: 9, until_ms: Some(12) }));
}

#[test]
fn a_recovery_stays_within_extension_10() {
    assert_eq!(encode(&successor(None))[..2], [0x0b, 4]);
}
