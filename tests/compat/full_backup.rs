//! Tests that a recorded full backup of format 1 restores.

use tollgate_test_support::binary::{run, tollgate};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::Home;
use tollgate_test_support::repository;

/// Taken from a recovered cluster, after a change of replication, a correction and another full backup.
const BACKUP: &str = "tests/fixtures/full-backup-1/tollgate.backup";

/// The secret of its admin token.
const TOKEN: &str = "tg_63msvbDHu4EJ_iYpMNgiR7ifo1sEgDim59UcMSIGJ1ziM";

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
