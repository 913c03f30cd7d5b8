//! Pins the stored bytes of encoding extension 10, and full backup format 1. Never rewrite these constants.

use tollgate_limiter::Correction;
use tollgate_metadata::state::Change;
use tollgate_node::AuditEvent;
use tollgate_test_support::binary::{run, tollgate};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::Home;
use tollgate_test_support::repository;

use crate::sizing_encoding::read;

/// Taken from a recovered cluster, after a change of replication, a correction and another full backup.
const BACKUP: &str = "tests/fixtures/full-backup-1/tollgate.backup";

/// The secret of its admin token.
const TOKEN: &str = "tg_63msvbDHu4EJ_iYpMNgiR7ifo1sEgDim59UcMSIGJ1ziM";

#[test]
fn the_entries_of_extension_10_are_stable() {
    assert!(matches!(read::<Change>("0b1600000005000000"), Change::SetReplication(5)));
    assert!(matches!(read::<Change>("0b170000000700000000000000"), Change::NoteBackup(7)));
    assert_eq!(
        read::<AuditEvent>("0b140000000300000005000000"),
        AuditEvent::ReplicationChanged { before: 3, after: 5 }
    );

    let bucket = "01000000000000006c0100000000000000700000000000000000";
    let (subtraction, effect) = ("0200000003000000000000000400000000000000", "03000000000000000000000000000000");
    let entry = format!("0b18000000{bucket}{subtraction}{effect}010400000000000000");
    let Change::NoteCorrection(noted) = read(&entry) else { panic!("another change") };
    assert_eq!((noted.correction, noted.ledger), (Correction::Subtract { units: 3, floor: 4 }, Some(4)));
}

#[tokio::test]
async fn a_full_backup_of_format_1_restores() {
    let home = Home::with_config(&format!("secrets: {{master_key: '{MASTER_KEY}'}}"));
    let mut restore = tollgate();
    restore.arg("restore").arg(repository(BACKUP)).arg("--data").arg(home.data()).arg("--config").arg(home.config());
    let restored = restore.output().unwrap();
    assert!(restored.status.success(), "{restored:?}");

    let node = home.start();
    let show = |line: &str| run(&node.url, &format!("{line} --json --token {TOKEN}"), 0).replace([' ', '\n'], "");

    // Seven of ten units are used, and one is granted in advance.
    assert!(show("buckets get century").contains(r#""remaining":2"#));
    assert!(show("cluster replication").contains(r#""replication":1"#));
    assert!(show("queues list").contains("mail") && show("providers").contains("example"));
    let audit = show("audit");
    for action in ["cluster_recovered", "replication_changed", "bucket_set", "full_backup_stored", "cluster_restored"] {
        assert!(audit.contains(action), "{action}: {audit}");
    }
}
