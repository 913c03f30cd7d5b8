//! Tests `tollgate doctor` on a cluster whose nodes each have a different problem.

use serde_json::Value;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::wait::until;

use crate::machine::Machine;

#[tokio::test]
async fn any_node_names_the_problems_of_the_others_even_without_a_quorum() {
    let Some(machine) = Machine::make() else { return };
    machine.step_wall(90);
    let mut places = places(4);
    let closed = format!("http://{}/secret-path", places.remove(3).http);
    places[1] = machine.place(places[1].clone());
    places[2] = places[2].clone().with("TOLLGATE_ALERTS__RECEIVERS__WEBHOOK__URL", &closed);
    let mut cluster = Cluster::of(&places).await;
    let url = cluster.urls().remove(0);

    let expected = [
        "3 of 3 checked",
        "on the slowest disk",
        "survives the loss of 1 node",
        "error (clocks): node 2: the clock is ",
        "Run NTP",
        "error (receivers): node 3: cannot reach `webhook`",
        "warning (receivers): nodes 1, 2: `webhook` is configured only on other nodes",
    ];
    let reports = |expected: &[&str]| {
        let text = run(&url, "doctor", 1);
        eprintln!("{text}");
        assert!(!text.contains("secret-path"));
        expected.iter().all(|part| text.contains(part))
    };
    until("all problems are reported", READY, async || reports(&expected)).await;

    cluster.kill(2);
    cluster.kill(3);
    let expected = ["1 of 3 checked", "error (nodes): nodes 2, 3: down", "Recover from two lost disks"];
    until("the lost quorum is reported", READY, async || reports(&expected)).await;
    let report: Value = serde_json::from_str(&run(&url, "doctor --json", 1)).expect("it is JSON");
    assert_eq!(report["status"], "error");
}
