//! Pins the stored bytes of encoding extension 9 in the metadata group. Never rewrite these constants.
//!
//! The tests of `tollgate_metadata::header` pin its snapshots, and those of `tollgate_raft::sharded` the shared groups.

use tollgate_metadata::state::Change;
use tollgate_node::AuditEvent;

use crate::sizing_encoding::read;

const ENTRY: &str = "0b15000000";
const AUDIT_EVENT: &str = "0b13000000";

#[test]
fn the_encoding_of_a_finalized_upgrade_is_stable() {
    assert!(matches!(read::<Change>(ENTRY), Change::ShareGroups));
    assert_eq!(read::<AuditEvent>(AUDIT_EVENT), AuditEvent::UpgradeFinalized);
}
