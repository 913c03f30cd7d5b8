//! Tests that scheduled backups keep working through an upgrade, and spare a wiped cluster's files.

use tollgate_test_support::binary::path;
use tollgate_test_support::cluster::{Cluster, READY};

use super::rolling::install;
use super::{baseline, running};
use crate::backup_files::back_up;
use crate::durable_state::{offline, output};
use crate::rejoining::{small_places, wipe};

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn backups_of_the_new_release_replace_those_of_the_previous_one() {
    let temporary = tempfile::tempdir().unwrap();
    let (folder, link) = (temporary.path(), temporary.path().join("binary"));
    install(&baseline(), &link);
    let mut cluster = Cluster::of(&[running(&link, small_places(folder, 1).remove(0))]).await;
    let url = cluster.urls().remove(0);
    let run = |line: &str| output(offline(folder, line).env("TOLLGATE_URL", &url), 0);
    run("backup --full same");
    for binary in [baseline(), path()] {
        let older = back_up(folder, &url, 2001);
        cluster.stop(1, READY).await;
        install(&binary, &link);
        cluster.start_all().await;
        run("backup --full same");
        back_up(folder, &url, 2002);
        assert!(!run("backup --verify backups").contains("several clusters"));
        assert!(!run("backup --full --keep 1 backups").contains("left") && !older.exists());
    }

    for binary in [baseline(), path()] {
        let real = back_up(folder, &url, 2003);
        cluster.kill(1);
        wipe(folder, &[1]);
        install(&binary, &link);
        cluster.start_all().await;
        assert!(run("backup --full --keep 1 backups").contains("another cluster") && real.exists());
    }
}
