//! Measures how the time and memory of backups, restores and recoveries grow with the data. `cargo xtask recovery` runs it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tollgate_test_support::binary::{self, run};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use crate::durable_state::output;

const BATCH: usize = 10_000;

/// Returns a node with `count` buckets in use, and as many results of cancelled messages.
async fn filled(count: usize) -> Node {
    let config = format!("secrets: {{master_key: '{MASTER_KEY}'}}\ncluster: {{deadline: 10s}}");
    let (node, provider) = (Home::with_config(&config).start(), Provider::start(&[]));
    node.put_limit("quota", json!({"match": {"endpoint": "e"}, "by": ["user"], "rate": 1, "per": "52w"})).await;
    for first in (0..count).step_by(1_000) {
        let request = |user: usize| json!({"endpoint": "e", "labels": {"user": user.to_string()}});
        let requests = Vec::from_iter((first..first + 1_000).map(request));
        assert_eq!(node.post("/v1/acquire_many", json!({"requests": requests})).await.status, 200);
    }

    node.post("/v1/providers", provider.document("example", &json!({}))).await;
    run(&node.url, "queues create mail --model example --workers 0", 0);
    for first in (0..count).step_by(BATCH) {
        let messages = Vec::from_iter((first..first + BATCH).map(|number| format!("{number:0100}")));
        let batch = node.post("/v1/queues/mail/batches", json!({"messages": messages})).await.body;
        let id = batch["id"].as_str().unwrap_or_else(|| panic!("{batch}"));
        run(&node.url, &format!("batches cancel {id}"), 0);
        let is_over = async || node.get(&format!("/v1/batches/{id}")).await.body["cancelled"] == BATCH;
        until("the batch is cancelled", Duration::from_secs(120), is_over).await;
    }
    node
}

/// Returns the seconds and the peak MiB of a command.
fn measure(folder: &Path, line: &str) -> [f64; 2] {
    let mut command = Command::new("/usr/bin/time");
    command.args(["--format", "%e %M"]).arg(binary::path()).args(line.split(' ')).current_dir(folder);
    let text = output(command.env("TOLLGATE_SECRETS__MASTER_KEY", MASTER_KEY), 0);
    assert!(!text.contains("othing was changed"), "{text}");
    let (seconds, kib) = text.lines().last().unwrap().split_once(' ').unwrap();
    [seconds.parse().unwrap(), kib.parse::<f64>().unwrap() / 1024.0]
}

/// Returns a field of the node's memory, in MiB.
fn memory(node: &Node, field: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB")).unwrap();
    kib.trim().parse::<f64>().unwrap() / 1024.0
}

async fn measure_all(count: usize) -> [[f64; 2]; 5] {
    let node = filled(count).await;

    // This resets the peak.
    fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
    let before = memory(&node, "VmRSS:");
    let backup = measure(node.home.path(), &format!("backup --full full --url {}", node.url));
    let serving = [backup[0], memory(&node, "VmHWM:") - before];

    // Without a second member, there is nothing to recover from.
    let absent = &tollgate_test_support::cluster::places(1)[0].peer;
    assert!(node.post("/v1/cluster/nodes", json!({"id": 2, "peer": absent})).await.status < 300);
    let home = node.kill();
    let recover = format!("recover --data {} --confirm", home.data().display());
    let [verify, restore, recover] =
        ["backup --verify full", "restore full --data new", &recover].map(|line| measure(home.path(), line));
    [backup, serving, verify, restore, recover]
}

#[tokio::test]
#[ignore = "a benchmark"]
#[allow(clippy::print_stdout)]
async fn time_and_memory_of_each_command() {
    let (small, large) = (measure_all(100_000).await, measure_all(1_000_000).await);
    println!("| Command | s at 10⁵ | s at 10⁶ | Ratio | MiB at 10⁵ | MiB at 10⁶ | Ratio |");
    println!("| --- | --- | --- | --- | --- | --- | --- |");
    let names = ["`backup --full`", "The node, beyond its usual memory", "`backup --verify`", "`restore`", "`recover`"];
    for (index, name) in names.into_iter().enumerate() {
        let ([seconds, mib], [more_seconds, more_mib]) = (small[index], large[index]);
        let time = format!("{seconds:.2} | {more_seconds:.2} | {:.1}", more_seconds / seconds);
        println!("| {name} | {time} | {mib:.0} | {more_mib:.0} | {:.1} |", more_mib / mib);
    }
}
