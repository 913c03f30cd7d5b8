use super::*;
use crate::limit_files::LimitFile;
use crate::state::{Change, Command, Identity};

/// Founders 1 and 2, and node 3, which has joined. Each has applied a file with this modification time.
fn cluster(modified_ms: [Option<i64>; 3]) -> ClusterState {
    let founders = (1..=2).map(|node| (node, node.to_string())).collect();
    let identity = Identity { cluster: 1, secret: [0; 32], shards: 1, job_groups: 1, replication: 3, founders };
    let mut state = ClusterState::default();
    state.apply(&Command::found(identity, crate::version::CLUSTER_VERSION));
    for (node, modified_ms) in (1..).zip(modified_ms) {
        let file = LimitFile { limits: Vec::new(), modified_ms };
        state.apply(&Command::Change(node.into(), Change::ApplyFile(node, file)));
        state.catalog.note_configured(node, [("source".to_owned(), node.into())].into());
    }
    state
}

fn succeed(state: &mut ClusterState, node: NodeId, at_ms: i64, is_restore: bool) {
    let backup_ms = is_restore.then_some(0);
    state.succeed(&Successor { cluster: 2, node, peer: String::new(), instance: 1, at_ms, backup_ms }, 0);
}

#[test]
fn a_successor_continues_from_its_own_file_or_else_from_a_founder_s_newest() {
    for (modified_ms, heir, source) in [
        ([Some(5), Some(6), Some(7)], 1, 1),
        ([Some(5), Some(6), None], 3, 3),
        ([Some(5), Some(6), Some(7)], 9, 2),
        ([None, None, Some(7)], 9, 3),
        ([None, None, None], 9, 1),
    ] {
        let mut state = cluster(modified_ms);
        succeed(&mut state, heir, 0, true);
        assert_eq!([1, 2, 3, 9].map(|node| state.has_file_of(node)), [1, 2, 3, 9].map(|node| node == heir));
        assert_eq!(state.catalog.configured_by(heir).map(|record| record["source"]), Some(source), "{modified_ms:?}");
    }
}

#[test]
fn a_pause_begins_with_a_restore_and_ends_only_with_a_resume() {
    let mut state = cluster([None; 3]);
    for (at_ms, step, expected) in [
        (1, "resume", None),
        (2, "recover", None),
        (3, "restore", Some((3, None))),
        (4, "recover", Some((3, None))),
        (5, "restore", Some((3, None))),
        (6, "resume", Some((3, Some(6)))),
        (7, "resume", Some((3, Some(6)))),
        (8, "recover", Some((3, Some(6)))),
        (9, "restore", Some((9, None))),
    ] {
        match step {
            "resume" => _ = state.resume(at_ms),
            _ => succeed(&mut state, 1, at_ms, step == "restore"),
        }
        assert_eq!(state.pause().map(|pause| (pause.since_ms, pause.until_ms)), expected, "{step} at {at_ms}");
    }
}
