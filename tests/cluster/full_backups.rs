//! Tests full backups of a cluster under load, and their restore.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::Home;
use tollgate_test_support::wait::until;

use crate::durable_state::{DurableState, PROVIDER_KEY, interrupt_until_done, join, offline, output, places_in};
use crate::load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backup_survives_a_crash_and_restores_into_a_cluster_of_another_size() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let mut old = Cluster::of(&places_in(folder, "old", 3)).await;
    let (durable_state, load) = (DurableState::build(&old).await, Load::start(&old).await);
    load.answers_resume(&[1, 2, 3]).await;

    let mut backup = offline(folder, &format!("backup --full full --url {}", old.urls()[0]));
    let mut backup = backup.stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(backup.stderr.take().unwrap()).lines();
    assert!(progress.next().unwrap().unwrap().starts_with("copying"));
    old.kill(3);
    assert!(backup.wait().unwrap().success(), "{:?}", progress.last());
    let age = "tollgate_last_backup_timestamp_seconds";
    until("the other node knows of the backup", READY, async || old.metric(2, age).await > 0.0).await;
    load.checked().await;
    drop(old);

    let file = fs::read(folder.join("full")).unwrap();
    for secret in [&durable_state.key, PROVIDER_KEY, "secret prompt"] {
        assert!(!file.windows(secret.len()).any(|bytes| bytes == secret.as_bytes()), "{secret}");
    }
    assert!(output(&mut offline(folder, "backup --verify full"), 0).contains("providers: 1"));
    assert_damage_is_rejected(folder, &file);

    interrupt_until_done(&mut offline(folder, "restore full --data new-1"), &folder.join("new-1")).await;
    assert!(output(&mut offline(folder, "restore full --data old-1"), 2).contains("already holds a cluster"));
    let places = places_in(folder, "new", 2);
    let mut new = Cluster::of(&places[..1]).await;
    let second = join(&mut new, (2, &places[1]), &places[0]).await;
    new.balanced().await;
    run(&new.urls()[second - 1], "cluster resume", 0);
    durable_state.assert_continues(&new, second).await;
}

fn assert_damage_is_rejected(folder: &Path, file: &[u8]) {
    let flipped = |at: usize| [&file[..at], &[!file[at]], &file[at + 1..]].concat();
    let (middle, last) = (file.len() / 2, file.len() - 1);
    for damaged in [flipped(30), flipped(middle), flipped(last), file[..middle].to_vec(), file[..last].to_vec(), vec![]]
    {
        fs::write(folder.join("damaged"), damaged).unwrap();
        output(offline(folder, "backup --verify damaged").env_remove("TOLLGATE_SECRETS__MASTER_KEY"), 2);
        output(&mut offline(folder, "restore damaged --data new-1"), 2);
    }
    let mut with_other_key = offline(folder, "restore full --data new-1");
    assert!(
        output(with_other_key.env("TOLLGATE_SECRETS__MASTER_KEY", "ab".repeat(32)), 2).contains("another master key")
    );
    assert!(!folder.join("new-1").exists());
}

#[tokio::test]
async fn a_node_with_another_master_key_takes_no_backup() {
    let config = |key: &str| format!("secrets: {{master_key: '{key}'}}");
    let node = Home::with_config(&config(MASTER_KEY)).start();
    node.post("/v1/providers", json!({"id": "p", "kind": "openai", "api_key": PROVIDER_KEY})).await;
    let home = node.kill();
    home.write_config(&config(&"ab".repeat(32)));
    let node = home.start();
    let mut backup = offline(node.home.path(), &format!("backup --full full --url {}", node.url));
    assert!(output(&mut backup, 2).contains("is not the cluster's"));
}

#[tokio::test]
async fn a_restored_node_that_had_joined_by_token_gets_a_new_cluster_key() {
    let config = format!("secrets: {{master_key: '{MASTER_KEY}'}}");
    let (old, home, places) = (Home::with_config(&config).start(), Home::with_config(&config), places(2));
    output(&mut offline(home.path(), &format!("backup --full full --url {}", old.url)), 0);
    output(&mut offline(home.path(), &format!("restore full --node 3 --data {}", home.data().display())), 0);

    let (own, lost, token) = (&places[0].peer, &places[1].peer, "used.token");
    let node = home.start_with(&["--node", "3", "--peer", own, "--join", lost, "--join-token-file", token]);
    run(&node.url, "cluster token", 0);
}
