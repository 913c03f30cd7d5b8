//! Tests that `cluster wait`, drain and removal do not count a node whose disk is full or whose directory is gone.

use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, READY, patient_places};
use tollgate_test_support::small_disk::SmallDisk;
use tollgate_test_support::wait::until;

/// Checks the commands against every node, while node 3 has the fault.
fn assert_not_counted(urls: &[String], fault: &str) {
    for url in urls {
        for (line, code) in [("cluster wait --timeout 1ms", 1), ("cluster drain 2", 2), ("cluster remove 2", 2)] {
            let output = run(url, line, code);
            assert!(output.contains(&format!("node 3 does not count, because the disk {fault}")), "{line}: {output}");
        }
    }
}

#[tokio::test]
async fn an_idle_node_that_cannot_write_does_not_count_and_can_be_removed() {
    let Some(disk) = SmallDisk::mount(64 << 20) else { return };
    let (mut places, data) = (patient_places(3), disk.path().join("data"));
    places[2].data = Some(data.clone());
    let cluster = Cluster::of(&places).await;
    let urls = cluster.urls();
    run(&urls[0], "cluster wait --timeout 1m", 0);

    disk.fill();
    assert_not_counted(&urls, "is full");
    let status = run(&urls[0], "cluster", 0);
    assert!(status.starts_with("ready\nrisk: node 3 does not count, because the disk is full"), "{status}");
    assert!(run(&urls[0], "doctor", 1).contains("the nodes that cannot write"));
    run(&urls[0], "cluster drain 2 --force", 0);
    run(&urls[0], "cluster undrain 2", 0);
    disk.free();
    run(&urls[2], "cluster wait --timeout 1m", 0);

    std::fs::rename(&data, disk.path().join("removed")).expect("the directory exists");
    assert_not_counted(&urls, "has failed");
    run(&urls[0], "cluster drain 3", 0);
    run(&urls[0], "cluster remove 3", 0);
    let has_left = async || cluster.get(1, "/v1/cluster").await.body["nodes"].as_array().map(Vec::len) == Some(2);
    until("node 3 has left", READY, has_left).await;
}
