//! Malformed, oversized and slow input, and the bounds on connections.

use std::io::Write;
use std::time::Duration;

use serde_json::json;
use tollgate_test_support::resp::RespClient;

use super::script::{check, matches, start};

#[tokio::test]
async fn malformed_input_closes_only_its_connection_after_the_earlier_replies() {
    let (node, mut other) = start("");
    let inputs = [
        "*99999999999999999999999999\r\n",
        "*-5\r\n",
        "*129\r\n",
        "*00",
        "*1\r\n$9999999999\r\n",
        "*1\r\n$524288\r\n",
        "*1\r\n$-1\r\n",
        "*1\r\n$1\r\nPING\r\n",
        &"*1\r\n".repeat(1_000),
        &"\0".repeat(20_000),
        &"word ".repeat(200),
        "ECHO \"open\r\n",
        "ECHO 'a'b\r\n",
        "POST / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    ];
    let mut clients = inputs.map(|input| {
        let mut client = RespClient::connect(&node.resp());
        client.send(format!("PING\r\n{input}INCREX k UBOUND 9 EX 9000\r\n"));
        assert_eq!(client.reply(), "PONG");
        assert!(matches(&client.reply(), "-ERR Protocol error: *"), "{input:?}");
        client
    });
    assert!(clients.iter_mut().all(RespClient::is_closed));

    check(&mut other, "INCREX k UBOUND 9 EX 9000 => [1,1]");
    let errors = format!("tollgate_protocol_errors_total{{protocol=\"resp\",reason=\"invalid\"}} {}", inputs.len());
    assert!(node.metrics().await.contains(&errors));
}

#[test]
fn an_oversized_command_is_reported_and_a_malformed_one_is_not() {
    let inputs = [
        ("*129\r\n", true),
        ("*1\r\n$524288\r\n", true),
        ("*1\r\n$600000\r\n", true),
        ("*-5\r\n", false),
        ("*1\r\n$-1\r\n", false),
    ];
    for (input, is_reported) in inputs {
        let (node, mut client) = start("");
        client.send(input);
        assert!(matches(&client.reply(), "-ERR Protocol error: *") && client.is_closed(), "{input:?}");
        let (_, log, _) = node.stop();
        assert_eq!(log.contains("rejected Redis command: OVERSIZED from"), is_reported, "{input:?}: {log}");
    }
}

#[test]
fn commands_can_be_split_quoted_binary_or_large() {
    let (_node, mut client) = start("");
    for byte in b"\r\n*0\r\n*2\r\n$4\r\nECHO\r\n$3\r\n\0\r\n\r\n echo \"a b\\x41\\n\"\nECHO 'it\\'s'\r\nECHO \"\"\n" {
        client.send([*byte]);
    }
    assert_eq!([(); 4].map(|()| client.reply()), ["\0\r\n", "a bA\n", "it's", ""]);

    client.send(b"INCREX \xff UBOUND 1 EX 9000\nINCREX \xfe UBOUND 1 EX 9000\nTG.PEEK e LABEL user \xff\n");
    assert_eq!([client.reply(), client.reply()], [json!([1, 1]), json!([1, 1])]);
    assert_eq!(client.reply(), "-ERR a label value must be valid UTF-8");
    assert!(matches(&client.call("a\r\n+OK"), "-ERR unknown command 'a  +OK'*"));

    let large = "x".repeat(500_000);
    assert_eq!(client.call(&format!("ECHO {large}")), large);
    let queued = format!("ECHO {large} => QUEUED\n").repeat(8);
    check(&mut client, &format!("MULTI => OK\n{queued}ECHO {large} => -ERR *4 MiB*\nEXEC => -EXECABORT *"));
}

#[test]
fn a_long_pipeline_is_decided_in_order_beside_a_client_that_does_not_read() {
    let (node, mut client) = start("");
    let stalled = RespClient::connect(&node.resp());
    stalled.socket().set_write_timeout(Some(Duration::from_millis(200))).expect("the timeout is valid");
    let echo = RespClient::encode(&format!("ECHO {}", "x".repeat(10_000)));
    assert!((0..20_000).any(|_| stalled.socket().write_all(echo.as_bytes()).is_err()), "replies must not pile up");

    for (count, reply) in (1..).zip(client.pipeline(&vec!["INCREX k UBOUND 9000 EX 9000 ENX"; 10_000])) {
        assert_eq!(reply, if count <= 9_000 { json!([count, 1]) } else { json!([9_000, 0]) });
    }
}

#[test]
fn pipelined_requests_with_two_limits_are_admitted_in_their_order() {
    let (_node, mut client) = start(
        "limits: [{name: org, by: [org], rate: 1, per: 1d, burst_limit: 5}, {name: user, by: [user], rate: 1, per: 1d, burst_limit: 20}]",
    );
    for number in 0..10 {
        let command = format!("TG.ACQUIRE e LABEL org o{number} LABEL user u{number}");
        let admitted: Vec<_> = client.pipeline(&[command.as_str(); 30]).iter().map(|reply| reply[0] == 1).collect();
        assert_eq!(admitted, (0..30).map(|place| place < 5).collect::<Vec<_>>(), "pipeline {number}");
    }
}

#[test]
fn a_partial_command_times_out_but_an_unused_connection_stays_open_until_shutdown() {
    let (node, mut unused) = start("");
    let mut slow = RespClient::connect(&node.resp());
    slow.send("*1\r\n$4\r\nPI");
    assert!(matches(&slow.reply(), "-ERR Protocol error: *10 seconds") && slow.is_closed());

    assert_eq!(unused.call("PING"), "PONG");
    let (code, log, _) = node.stop();
    assert!(code == Some(0) && unused.is_closed() && !log.contains("grace period expired"), "{log}");
}

#[test]
fn a_client_beyond_the_bounds_gets_an_error() {
    let limits = "limits: [{name: one, algorithm: concurrency, burst_limit: 1, ttl: 1h}]";
    let (node, mut client) = start(&format!("{limits}\ninline_limits: 1\nconnections: {{max: 1}}"));
    check(&mut client, "THROTTLE k 1 1 9000 => [1,*\nTHROTTLE k 2 1 9000 => -ERR too many distinct inline limits*");

    // A waiting request keeps the connection from being evicted.
    client.send("TG.ACQUIRE e\r\nTG.ACQUIRE e WAIT 600000\r\n");
    assert!(matches(&client.reply(), "[1,*"));
    assert_eq!(RespClient::connect(&node.resp()).reply(), "-ERR max number of clients reached");
}

#[tokio::test]
async fn the_feature_probe_of_client_libraries_does_not_count_as_an_error() {
    let (node, mut client) = start("");
    check(&mut client, "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none => -ERR *\nCLIENT KILL => -ERR *");
    assert!(node.metrics().await.contains("tollgate_protocol_errors_total{protocol=\"resp\",reason=\"invalid\"} 1\n"));
}
