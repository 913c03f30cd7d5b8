//! Tests authentication, message validation and resource limits on the peer port.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, Place, places};
use tollgate_test_support::wait::until;
use tollgate_transport::{ClusterKey, HelloRejection, PeerTrust};

use crate::intruder::Intruder;

/// Settings of a node that has no key.
fn without_key(places: Vec<Place>) -> Vec<Place> {
    places.into_iter().map(|place| place.with("TOLLGATE_CLUSTER__KEY_FILE", "")).collect()
}

#[tokio::test]
async fn nobody_takes_part_without_the_key() {
    let places = places(3);
    let cluster = Cluster::of(&places).await;
    let other_key = PeerTrust::Keys(ClusterKey::new([1; 32]).into());
    for (trust, expected) in
        [(PeerTrust::Everybody, HelloRejection::KeyRequired), (other_key, HelloRejection::OtherKey)]
    {
        let intruder = Intruder::come(4, 1, &places[0].peer, trust).await;
        assert_eq!(intruder.refused(1).await, expected);
    }
    cluster.exact().await;
}

/// Bytes of a request for a vote in a group, with this term, as a candidate sends it.
fn request_for_vote(kind: u32, group: u32, term: u64, candidate: u64) -> Vec<u8> {
    const RAFT: u32 = 0;
    const TO_GROUP: u32 = 0;
    let mut bytes = vec![tollgate_raft::codec::VERSION];
    for number in [RAFT, TO_GROUP, group, kind] {
        bytes.extend(number.to_le_bytes());
    }
    for number in [term, candidate] {
        bytes.extend(number.to_le_bytes());
    }

    // Not committed, without a log, and by nobody's leave.
    bytes.extend([0, 0, 0]);
    bytes
}

#[tokio::test]
async fn a_vote_that_cannot_be_harms_no_group() {
    const VOTE: u32 = 1;
    const PRE_VOTE: u32 = 2;
    const REFUSED: [u8; 4] = 1_u32.to_le_bytes();

    // Without a key, where every user of the machine can take part.
    let places = without_key(places(3));
    let mut cluster = Cluster::of(&places).await;
    let intruder = Intruder::come(9, 1, &places[0].peer, PeerTrust::Everybody).await;
    let is_refused = async |request| {
        let answer = intruder.ask(1, request).await?;
        Some(answer[1..5] == REFUSED)
    };
    let likely = || request_for_vote(PRE_VOTE, 0, 2, 9);
    until("the intruder is heard", Duration::from_secs(10), async || is_refused(likely()).await == Some(false)).await;
    for (group, term, candidate) in [(0, u64::MAX, 9), (0, u64::MAX - 1, 9), (1, u64::MAX, 9), (0, 3, 2)] {
        for kind in [VOTE, PRE_VOTE] {
            let answer = is_refused(request_for_vote(kind, group, term, candidate)).await;
            assert_eq!(answer, Some(true), "term {term} in group {group} for node {candidate}");
        }
    }
    cluster.exact().await;
    for node in cluster.numbers() {
        cluster.kill(node);
    }
    cluster.start_all().await;
    cluster.exact().await;
}

/// Memory of a node's process, in KiB.
fn resident_kib(http: &str) -> u64 {
    let port = http.rsplit(':').next().expect("it has a port");
    let listed = Command::new("pgrep").args(["-f", &format!("tollgate serve --http [^ ]*:{port} ")]).output();
    let pid = String::from_utf8(listed.expect("pgrep runs").stdout).expect("it is text");
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it has memory");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

#[tokio::test]
async fn strangers_take_neither_memory_nor_log_nor_places() {
    let places = places(3);
    let cluster = Cluster::of(&places).await;
    let (memory, log) = (resident_kib(&places[0].http), cluster.log(1).len());

    // The beginning of a frame of 16 MiB, from as many as a node takes, and more.
    let mut unfinished = Vec::new();
    for _ in 0..200 {
        let mut stranger = TcpStream::connect(&places[0].peer).expect("the node listens");
        drop(stranger.write_all(&[&(16_u32 << 20).to_le_bytes()[..], &[1], &[0; 60_000]].concat()));
        unfinished.push(stranger);
    }
    for invented in 10..200_u64 {
        let hello = [&b"\x47\0\0\0\x01tollgate\x03\0\0\0"[..], &[0; 16], &invented.to_le_bytes(), &[0; 34]].concat();
        let mut stranger = TcpStream::connect(&places[0].peer).expect("the node listens");
        drop(stranger.write_all(&hello));
    }

    // Its peers find it again while all of them still hold their connections.
    cluster.exact().await;
    let (memory_now, log_now) = (resident_kib(&places[0].http), cluster.log(1).len());
    assert!(memory_now < memory + 64 * 1024, "{memory} KiB before, {memory_now} KiB now");
    assert!(log_now < log + 10_000, "{} bytes of log", log_now - log);
}

#[tokio::test]
async fn a_copy_of_a_data_directory_does_not_take_part() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (original, copy) = (folder.path().join("original"), folder.path().join("copy"));
    let mut places = places(4);
    places[2].data = Some(original.clone());
    places[3].data = Some(copy.clone());
    let (three, fourth) = places.split_at(3);
    let mut cluster = Cluster::of(three).await;
    cluster.kill(3);
    let copied = Command::new("cp").arg("-a").args([&original, &copy]).status();
    assert!(copied.expect("cp runs").success());
    cluster.start(3);
    cluster.ready().await;
    let nodes = tollgate_test_support::cluster::list(three);
    let second = cluster.add(&fourth[0], &["--node", "3", "--nodes", &nodes]);
    cluster.start(second);
    until("the copy is refused", Duration::from_secs(30), async || {
        cluster.log(second).contains("running on copies of this node's data directory")
    })
    .await;
    let is_exact = async |node| {
        let asked = cluster.post(node, "/v1/acquire", json!({"endpoint": "e"})).await;
        assert_eq!((asked.status, &asked.body["degraded"]), (200, &json!(false)), "node {node}: {asked:?}");
    };
    for node in 1..=3 {
        is_exact(node).await;
    }
}

#[test]
fn a_cluster_that_others_could_join_does_not_start() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let key = folder.path().join("key");
    fs::write(&key, "0".repeat(64)).expect("it can be written");
    let (data, key) = (folder.path().join("data").display().to_string(), key.display().to_string());
    let check = |settings: &[(&str, &str)], arguments: &[&str], expected: &[&str]| {
        let mut command = tollgate();
        command.args(["serve", "--http", "127.0.0.1:0", "--data", &data]).args(arguments);
        let output = command.envs(settings.iter().copied()).output().expect("the binary starts");
        let told = String::from_utf8(output.stderr).expect("it is text");
        let last = told.lines().last().unwrap_or_default();
        assert_eq!(output.status.code(), Some(2), "{told}");
        assert!(expected.iter().all(|part| last.contains(part)), "{told}");
    };
    let nodes = ["--peer", "127.0.0.1:0", "--nodes", "1=192.0.2.1:9101,2=192.0.2.2:9101"];
    check(&[], &nodes, &["192.0.2.1:9101 is not on loopback", "cluster.key_file", "openssl rand -hex 32"]);
    check(&[], &["--peer", "192.0.2.1:1", "--join", "192.0.2.2:9101"], &["not on loopback", "tollgate cluster token"]);
    check(&[("TOLLGATE_CLUSTER__KEY_FILE", &key)], &nodes, &["is accessible to all users", "chmod 600"]);
}
