//! Which idle connections stay open.

use std::time::Duration;

use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, start, token};

#[tokio::test]
async fn only_authorized_connections_outside_a_transaction_outlast_the_idle_timeout() {
    let (node, mut anonymous) = start("connections: {idle_timeout: 2s}");
    let valid = token(&node, json!({"name": "valid", "scopes": ["acquire"]})).await;
    let retired = token(&node, json!({"name": "retired", "scopes": ["acquire"]})).await;
    let connect = |script: &str| {
        let mut client = RespClient::connect(&node.resp());
        check(&mut client, script);
        client
    };
    let mut authenticated = connect(&format!("AUTH {valid} => OK\nMULTI => OK\nEXEC => []"));
    let mut revoked = connect(&format!("AUTH {retired} => OK"));

    // Two timeouts in a row prove that the earlier connections have passed theirs.
    assert!(connect("MULTI => OK").is_closed() && connect(&format!("AUTH {valid} => OK\nMULTI => OK")).is_closed());
    check(&mut anonymous, "PING => PONG");

    let socket = format!("unix:{}", node.home.data().join("admin.sock").display());
    run(&socket, &format!("tokens revoke {}", retired.split('_').nth(1).expect("a token contains its ID")), 0);
    run(&socket, "tokens create --name admin --scope admin", 0);
    assert!(connect("PING => -NOAUTH *").is_closed() && anonymous.is_closed() && revoked.is_closed());
    check(&mut authenticated, "PING => PONG");
}

#[tokio::test]
async fn idle_connections_give_way_at_the_limit_and_authorized_ones_last() {
    let (node, mut oldest) = start("connections: {max: 2, max_per_address: 2}");
    let mut expendable = RespClient::connect(&node.resp());
    check(&mut expendable, "MULTI => OK");
    let connect_after_a_pause = async || {
        // Only a connection that has been idle for a second can be evicted.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut client = RespClient::connect(&node.resp());
        check(&mut client, "PING => PONG");
        client
    };

    let mut second = connect_after_a_pause().await;
    check(&mut oldest, "PING => PONG");
    assert!(expendable.is_closed());

    let _third = connect_after_a_pause().await;
    check(&mut second, "PING => PONG");
    assert!(oldest.is_closed());
}

#[tokio::test]
async fn the_kernel_probes_the_peer_of_an_idle_connection() {
    let (_node, mut client) = start("");
    check(&mut client, "PING => PONG");
    let [server, peer] = [client.socket().peer_addr(), client.socket().local_addr()]
        .map(|address| format!(":{:04X}", address.expect("the socket is connected").port()));

    // The columns are the number, the local and remote address, the state, the queues and the timer; 2 is keepalive.
    let has_timer = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        columns[1].ends_with(&server) && columns[2].ends_with(&peer) && columns[5].starts_with("02:")
    };
    let sockets = || std::fs::read_to_string("/proc/net/tcp").expect("Linux lists its sockets");
    until("the keepalive timer runs", READY, async || sockets().lines().any(has_timer)).await;
}
