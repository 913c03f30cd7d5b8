//! Tests which files `backup` replaces and deletes, which one `restore` chooses, and what `doctor` says about them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tollgate_test_support::binary::{run, tollgate};
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::repository;
use tollgate_test_support::wait::until;

use crate::durable_state::{PROVIDER_KEY, offline, output, places_in};

fn keyed(key: &str) -> String {
    format!("secrets: {{master_key: '{key}'}}")
}

/// Takes a backup into `folder/backups`, and renames it to the given year, so that no test waits for the next second.
pub(crate) fn back_up(folder: &Path, url: &str, year: u32) -> PathBuf {
    fs::create_dir_all(folder.join("backups")).unwrap();
    output(&mut offline(folder, &format!("backup --full next --url {url}")), 0);
    let file = folder.join(format!("backups/tollgate-{year}0101T000000Z.backup"));
    fs::rename(folder.join("next"), &file).unwrap();
    file
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

fn truncate(file: &Path, bytes: u64) {
    fs::File::options().write(true).open(file).unwrap().set_len(bytes).unwrap();
}

#[tokio::test]
async fn a_cluster_that_came_back_empty_neither_deletes_nor_replaces_the_real_backup() {
    let temporary = tempfile::tempdir().unwrap();
    let (folder, places) = (temporary.path(), places_in(temporary.path(), "data", 1));
    let old = Cluster::of(&places).await;
    let url = old.urls().remove(0);
    let real = back_up(folder, &url, 2001);
    let content = fs::read(&real).unwrap();
    drop(old);
    fs::remove_dir_all(folder.join("data-1")).unwrap();
    let _empty = Cluster::of(&places).await;

    let [oldest, intact, damaged] = [2002, 2003, 2004].map(|year| back_up(folder, &url, year));
    truncate(&damaged, damaged.metadata().unwrap().len() - 1);
    let earlier_release = folder.join("backups/tollgate-20000101T000000Z.backup");
    fs::copy(repository("tests/fixtures/1f06380d/one-node.backup"), &earlier_release).unwrap();
    let text = output(&mut offline(folder, &format!("backup --full --keep 2 backups --url {url}")), 0);
    assert!(!oldest.exists() && intact.exists());
    for (file, reason) in [(&real, "another cluster"), (&damaged, "truncated"), (&earlier_release, "another cluster")] {
        assert!(file.exists() && text.lines().any(|line| line.contains(name(file)) && line.contains(reason)), "{text}");
    }

    let earlier = r#"{"format": 1, "version": "0.1.0", "taken_ms": 1, "limits": [{"gone": 1}], "tokens": []}"#;
    for (name, text) in [("notes", "my notes"), ("settings", r#"{"limits": []}"#), ("empty", ""), ("earlier", earlier)]
    {
        fs::write(folder.join(name), text).unwrap();
    }
    let (real_name, own_name) = (format!("backups/{}", name(&real)), format!("backups/{}", name(&intact)));
    for (line, code, expected) in [
        (format!("--full {real_name}"), 2, "another cluster"),
        (own_name.clone(), 2, "add --full"),
        (format!("--full {real_name}"), 2, "the new backup is in"),
        (format!("--verify {real_name}.new"), 0, "a complete full backup"),
        ("--full notes".to_owned(), 2, "not a backup"),
        ("notes".to_owned(), 2, "not a backup"),
        ("settings".to_owned(), 2, "not a backup"),
        ("empty".to_owned(), 0, "wrote empty"),
        ("empty".to_owned(), 0, "wrote empty"),
        ("earlier".to_owned(), 0, "wrote earlier"),
        ("--full earlier".to_owned(), 0, "wrote a full backup"),
        (format!("--full {own_name}"), 0, "wrote a full backup"),
    ] {
        let text = output(offline(folder, &format!("backup {line}")).env("TOLLGATE_URL", &url), code);
        assert!(text.contains(expected), "{line}: {text}");
    }
    assert_eq!((fs::read(&real).unwrap(), fs::read(folder.join("notes")).unwrap()), (content, b"my notes".to_vec()));

    for (line, code) in [("restore backups --data new", 2), ("backup --verify backups", 0)] {
        let text = output(&mut offline(folder, line), code);
        assert!(text.contains("several clusters") && text.contains(name(&real)), "{line}: {text}");
    }
    assert!(!folder.join("new").exists());
}

#[tokio::test]
async fn a_directory_stands_for_its_newest_backup_unless_that_is_damaged() {
    let node = Home::with_config(&keyed(MASTER_KEY)).start();
    let folder = node.home.path();
    fs::create_dir(folder.join("backups")).unwrap();
    assert!(output(&mut offline(folder, "backup --verify backups"), 2).contains("holds no full backup"));

    // The time in the file counts, not its name.
    let [unreadable, older, newest] = [2001, 2003, 2002].map(|year| back_up(folder, &node.url, year));
    truncate(&unreadable, 0);
    fs::write(folder.join("backups/README"), "daily").unwrap();
    fs::write(folder.join("backups/.tollgate.backup.partial"), "tollgate-full-backup\n").unwrap();
    for line in ["backup --verify backups", "backup --verify backups --json", "restore backups --data restored"] {
        let text = output(&mut offline(folder, line), 0);
        assert!(text.contains(name(&newest)) && !text.contains(name(&older)), "{line}: {text}");
    }
    assert!(output(&mut offline(folder, "restore backups"), 2).contains("--data"));

    let latest = back_up(folder, &node.url, 2004);
    for bytes in [latest.metadata().unwrap().len() - 1, 30, 0] {
        truncate(&latest, bytes);
        for line in ["backup --verify backups", "restore backups --data other"] {
            assert!(output(&mut offline(folder, line), 2).contains(name(&latest)), "{line}, {bytes} bytes");
        }
    }
}

#[tokio::test]
async fn a_second_restore_succeeds_only_if_it_would_create_the_same_node() {
    let (old, home) = (Home::with_config(&keyed(MASTER_KEY)).start(), Home::with_config(&keyed(MASTER_KEY)));
    let (folder, data) = (old.home.path(), home.data().display().to_string());
    let [first, second] = [2001, 2002].map(|year| back_up(folder, &old.url, year));
    let restore =
        |file: &Path, flags: &str| offline(folder, &format!("restore {} --data {data}{flags}", file.display()));
    output(&mut restore(&second, ""), 0);
    assert!(output(&mut restore(&second, " --node 1"), 0).contains("nothing was changed"));
    assert!(output(&mut restore(&second, " --node 2"), 2).contains("as node 1, not node 2"));
    assert!(output(&mut restore(&first, ""), 2).contains("already holds a cluster"));
    assert!(output(restore(&second, "").env("TOLLGATE_CLUSTER__ADVERTISE", "a.example:1"), 2).contains("peer address"));

    let home = home.start().kill();
    assert!(output(&mut restore(&second, ""), 2).contains("has run since"));

    // The successor leaves its predecessor's files, and they make no restore ambiguous.
    let new = home.start();
    let text = output(&mut offline(folder, &format!("backup --full --keep 1 backups --url {}", new.url)), 0);
    assert!(first.exists() && second.exists() && text.matches("recovered or restored").count() == 2, "{text}");
    assert!(output(&mut offline(folder, "restore backups --data third"), 0).contains("newest full backup of 3"));

    // Once the original has gone on, neither its backup nor the copy's stands for the directory.
    let diverged = back_up(folder, &old.url, 2003);
    for is_copy_newest in [false, true] {
        if is_copy_newest {
            back_up(folder, &new.url, 2004);
        }
        for line in ["backup --verify backups", "restore backups --data fourth"] {
            let text = output(&mut offline(folder, line), 2);
            assert!(text.contains("diverged") && text.contains(name(&diverged)), "{line}: {text}");
            assert_eq!(text.matches(".backup (").count(), 2, "{line}: {text}");
        }
    }
}

/// Waits until the checks `master_key` and `backups` have these statuses, and returns the report.
async fn diagnosed(node: &Node, expected: [&str; 2]) -> String {
    let mut report = Value::Null;
    until(&format!("the checks are {expected:?}"), READY, async || {
        report = node.get("/v1/doctor").await.body;
        let checks = report["checks"].as_array().unwrap();
        let status = |name: &str| checks.iter().find(|check| check["name"] == name).unwrap()["status"].clone();
        ["master_key", "backups"].map(status) == expected
    })
    .await;
    report.to_string()
}

#[tokio::test]
async fn doctor_reports_a_failed_backup_and_a_missing_or_wrong_master_key() {
    let node = Home::with_config("max_buckets: 100000").start();
    diagnosed(&node, ["warning", "warning"]).await;
    let backup = |node: &Node| format!("backup --full {}", node.home.path().join("full").display());
    run(&node.url, &backup(&node), 2);
    assert!(diagnosed(&node, ["warning", "error"]).await.contains("the last full backup failed"));

    let home = node.kill();
    home.write_config(&keyed(MASTER_KEY));
    let node = home.start();
    node.post("/v1/providers", json!({"id": "p", "kind": "openai", "api_key": PROVIDER_KEY})).await;
    run(&node.url, &backup(&node), 0);
    diagnosed(&node, ["ok", "ok"]).await;
    fs::write(node.home.path().join("full"), "something else").unwrap();
    run(&node.url, &backup(&node), 2);
    assert!(diagnosed(&node, ["ok", "warning"]).await.contains("not reported as stored"));

    let home = node.kill();
    home.write_config(&keyed(&"ab".repeat(32)));
    assert!(diagnosed(&home.start(), ["error", "ok"]).await.contains("the master key is wrong"));
}

#[tokio::test]
async fn the_packaged_credential_is_the_master_key_without_a_setting() {
    let node = Home::with_config(&keyed(MASTER_KEY)).start();
    let (file, key) = (back_up(node.home.path(), &node.url, 2001), node.home.path().join("secret_master.key"));
    fs::write(&key, MASTER_KEY).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o400)).unwrap();
    let mut verify = tollgate();
    verify.args(["backup", "--verify"]).arg(file).env("CREDENTIALS_DIRECTORY", node.home.path());
    assert!(output(&mut verify, 0).contains("providers: 0"));
}
