//! `GET`, `EXISTS`, `TTL`, `PTTL`, `DEL`, `UNLINK` and `SELECT` on one node. `tests/deploy` compares them with Redis.

use tollgate_test_support::cluster::READY;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, start};

#[test]
fn a_counter_is_read_and_deleted_without_its_limit() {
    // The commands must not need a place among the inline limits.
    let (node, mut writer) = start("inline_limits: 2");
    let mut other = RespClient::connect(&node.resp());
    check(&mut writer, "INCREX k BYINT 2 UBOUND 2 EX 9900 ENX => [2,2]");
    let script = "
        GET k => 2
        TTL k => 9*
        PTTL k => 9*
        EXISTS k missing k => 2
        INCREX k UBOUND 2 EX 9900 ENX => [2,0]
        INCREX k UBOUND 9 EX 7900 => [3,1]
        GET k => 3
        TTL k => 7*
        DEL k missing k => 1
        GET k => null
        TTL k => -2
        UNLINK k => 0";
    check(&mut other, script);
    check(&mut writer, "INCREX k UBOUND 2 EX 9900 ENX => [1,1]\nTTL k => 9*");
}

#[tokio::test]
async fn a_counter_ceases_to_exist_when_its_window_ends() {
    let (_node, mut client) = start("");
    check(&mut client, "INCREX k UBOUND 5 PX 50 => [1,1]");
    until("the window ends", READY, async || client.call("EXISTS k") == 0).await;
    check(&mut client, "GET k => null\nPTTL k => -2\nDEL k => 0");
}

#[test]
fn token_buckets_exist_and_can_be_deleted_but_have_no_value() {
    let (_node, mut client) = start("");
    let script = "
        CL.THROTTLE cell 0 1 10900 => [0,1,0,*
        THROTTLE crab 1 1 10900 => [1,1,0,*
        EXISTS cell crab => 2
        GET cell => -WRONGTYPE the key is a token bucket; *
        TTL crab => -WRONGTYPE *
        CL.THROTTLE cell 0 1 10900 => [1,1,0,10*
        INCREX cell UBOUND 9 EX 9000 => [1,1]
        GET cell => 1
        DEL cell crab => 2
        EXISTS cell crab => 0
        CL.THROTTLE cell 0 1 10900 => [0,1,0,*
        THROTTLE crab 1 1 10900 => [1,1,0,*";
    check(&mut client, script);
}

#[test]
fn databases_and_deletions_survive_a_crash_and_a_restart() {
    let (node, mut client) = start("");
    let script = "
        INCREX kept BYINT 2 UBOUND 2 EX 9900 ENX => [2,2]
        INCREX deleted BYINT 500 UBOUND 1000 EX 9900 => [500,500]
        CL.THROTTLE bucket 0 1 9900 => [0,*
        SELECT 15 => OK
        CL.THROTTLE bucket 0 1 9900 => [0,*
        INCREX kept BYINT 3 UBOUND 3 EX 7900 ENX => [3,3]
        SELECT 16 => -ERR DB index is out of range
        DEL deleted bucket => 1
        SELECT 0 => OK
        DEL deleted => 1";
    check(&mut client, script);

    let script = "
        GET kept => 2
        TTL kept => 9*
        GET deleted => null
        EXISTS bucket => 1
        SELECT 15 => OK
        GET kept => 3
        TTL kept => 7*
        EXISTS bucket => 0";
    let node = node.kill_and_restart();
    check(&mut RespClient::connect(&node.resp()), script);
    let node = node.stop().2.start();
    check(&mut RespClient::connect(&node.resp()), script);
}
