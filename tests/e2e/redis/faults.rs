//! Tests Redis faults under load. They must not block decisions, or lose or duplicate mirrored requests.
#![expect(
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "a network that can be cut; a table of measurements"
)]

use futures::future::join_all;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tollgate_test_support::binary::tell;
use tollgate_test_support::node::Home;
use tollgate_test_support::wait::until;

use super::server::{Redis, SOON, acquire, redis_health};

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// It is killed, and comes back empty.
    Killed,
    /// It hangs, and takes what it was sent meanwhile when it goes on.
    Stopped,
    /// Nothing arrives on either side until much later.
    CutOff,
    /// It has no memory left.
    Full,
}

/// The network between a node and its Redis.
struct Network {
    port: u16,
    passes: watch::Sender<bool>,
}

impl Network {
    async fn start(redis: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let (passes, passing) = watch::channel(true);
        tokio::spawn(async move {
            while let Ok((node, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", redis)).await else { continue };
                let ((from_node, to_node), (from_server, to_server)) = (node.into_split(), server.into_split());
                tokio::spawn(pass_on(from_node, to_server, passing.clone()));
                tokio::spawn(pass_on(from_server, to_node, passing.clone()));
            }
        });
        Self { port, passes }
    }
}

async fn pass_on(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut passing: watch::Receiver<bool>,
) {
    let mut bytes = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        if passing.wait_for(|passes| *passes).await.is_err() || to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
}

/// A table row for one fault: the requests that were admitted while it lasted, and those that were lost or doubled.
async fn row(fault: Fault) -> String {
    let mut redis = Redis::start().await;
    let network = Network::start(redis.port).await;
    let node = Home::with_config(&format!("redis: {{url: 'redis://127.0.0.1:{}'}}\n", network.port)).start();
    let before = acquire(&node, "a", 100).await;
    until("Redis has them", SOON, async || redis.requests("a") == before).await;

    match fault {
        Fault::Killed => redis.kill(),
        Fault::Stopped => tell(&redis.child, Signal::STOP),
        Fault::CutOff => drop(network.passes.send_replace(false)),
        Fault::Full => assert_eq!(redis.cli("CONFIG SET maxmemory 1"), "OK"),
    }
    let mut meanwhile = acquire(&node, "a", 100).await;
    while redis_health(&node).await != json!(["degraded", "unavailable"]) {
        meanwhile += acquire(&node, "a", 10).await;
        assert!(meanwhile < 50_000, "{fault:?}: it is not missed");
    }
    assert_eq!(node.get("/ready").await.status, 200);
    match fault {
        Fault::Killed => redis.kill_and_restart().await,
        Fault::Stopped => tell(&redis.child, Signal::CONT),
        Fault::CutOff => drop(network.passes.send_replace(true)),
        Fault::Full => assert_eq!(redis.cli("CONFIG SET maxmemory 0"), "OK"),
    }

    until("it is there", SOON, async || redis_health(&node).await == json!(["ok", "ok"])).await;
    let all = before + meanwhile + acquire(&node, "a", 1).await;
    until("it has all", SOON, async || redis.requests("a") >= all).await;
    let found = redis.requests("a");
    let (lost, doubled) = (all.saturating_sub(found), found.saturating_sub(all));
    let row = format!("| {fault:?} | {meanwhile} | {lost} | {doubled} |");
    assert_eq!((lost, doubled), (0, 0), "{row}");
    row
}

#[tokio::test]
async fn faults_of_redis_lose_and_double_nothing() {
    let faults = [Fault::Killed, Fault::Stopped, Fault::CutOff, Fault::Full];
    println!("{}", join_all(faults.map(row)).await.join("\n"));
}
