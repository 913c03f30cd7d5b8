//! The replies to each command. Periods are long, so elapsed time changes only the digits that a pattern omits.

use serde_json::json;
use tollgate_test_support::resp::RespClient;

use super::script::{check, matches, start};

#[test]
fn cl_throttle_replies_as_redis_cell_does() {
    let (_node, mut client) = start("");
    let script = "
        CL.THROTTLE k 4 1 10900 6 => [1,5,5,-1,0]
        CL.THROTTLE k 4 1 10900 0 => [0,5,5,-1,0]
        CL.THROTTLE k 4 1 10900 => [0,5,4,-1,10*]
        cl.throttle k 4 1 10900 2 => [0,5,2,-1,32*]
        CL.THROTTLE k 4 1 10900 0 => [0,5,2,-1,32*]
        CL.THROTTLE k 4 1 10900 4 => [1,5,2,21*,32*]
        CL.THROTTLE k 4 1 10900 +2 => [0,5,0,-1,54*]
        CL.THROTTLE k 4 1 10900 0 => [0,5,0,-1,54*]
        CL.THROTTLE k 4 1 10900 => [1,5,0,10*,54*]
        CL.THROTTLE k 4 1 10900 9223372036854775807 => [1,5,0,-1,54*]
        CL.THROTTLE k 4 1 10900 -2 => [0,5,2,-1,32*]
        CL.THROTTLE k 9 1 10900 => [0,10,6,-1,43*]
        CL.THROTTLE k 9 1 10900 -9223372036854775808 => [0,10,10,-1,0]
        CL.THROTTLE banned -1 1 60 => [1,0,0,-1,0]
        CL.THROTTLE k 1 1 => -Cell error: Store error: Usage: cl.throttle <key> <max_burst> *
        CL.THROTTLE k 1 1.5 1 => -Cell error: Store error: Couldn't parse as integer: 1.5
        CL.THROTTLE k 1 0 1 => -Cell error: Store error: Zero rates are not supported
        CL.THROTTLE k 1 1 0 => -Cell error: Store error: Zero rates are not supported
        CL.THROTTLE k 1 -1 1 => -Cell error: Store error: Negative *
        CL.THROTTLE k 9223372036854775807 1 1 => -ERR max_burst would take more than 100 years *
        CL.THROTTLE k 1 1 9223372036854775807 => -ERR the period must be *";
    check(&mut client, script);
}

#[test]
fn throttle_replies_as_throttlecrab_does() {
    let (_node, mut client) = start("");
    let script = "
        THROTTLE k 3 1 10900 => [1,3,2,21*,0]
        THROTTLE k 3 1 10900 2 => [1,3,0,43*,0]
        THROTTLE k 3 1 10900 0 => [1,3,0,43*,0]
        THROTTLE k 3 1 10900 => [0,3,0,43*,10*]
        THROTTLE k 3 1 10900 5 => [0,3,0,43*,54*]
        CL.THROTTLE k 2 1 10900 0 => [0,3,3,-1,0]
        THROTTLE k 3 1 1 -1 => -ERR Rate limit check failed: negative quantity: -1
        THROTTLE k 0 1 1 => -ERR Rate limit check failed: invalid rate limit parameters
        THROTTLE k 1 x 1 => -ERR invalid count_per_period
        THROTTLE k 1 1 1 1 1 => -ERR wrong number of arguments for 'throttle' command";
    check(&mut client, script);
}

#[test]
fn increx_rejects_other_forms_and_survives_a_restart() {
    let (node, mut client) = start("");
    let script = "
        INCREX k => -ERR * the supported form is INCREX key *
        INCREX k EX 9000 => -ERR a counter without UBOUND is not supported; *
        INCREX k UBOUND 2 EX 9000 saturate => -ERR SATURATE is not supported; *
        INCREX k BYINT -1 UBOUND 2 EX 9000 => -ERR a negative increment is not supported; *
        INCREX k UBOUND 9223372036854775807 EX 9000 => -ERR UBOUND must be at most *
        INCREX k BYINT 2 UBOUND 2 EX 9000 ENX => [2,2]";
    check(&mut client, script);

    let node = node.kill_and_restart();
    check(&mut RespClient::connect(&node.resp()), "INCREX k UBOUND 2 EX 9000 ENX => [2,0]");
}

#[tokio::test]
async fn tg_commands_share_the_configured_limits_with_http() {
    let (node, mut client) = start("");
    let limit = json!({"match": {"endpoint": "e"}, "by": ["user"], "rate": 5, "per": "1d", "burst_limit": 5});
    node.put_limit("calls", limit).await;
    node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": "ann"}})).await;
    let script = "
        TG.ACQUIRE unlimited => [1,-1,0,0,0]
        TG.ACQUIRE e LABEL user ann COST 3 => [1,1,0,*,0]
        TG.PEEK e LABEL user ann => [1,1,0,*,0]
        TG.ACQUIRE e cost 2 wait 1 label user ann => [0,1,1*,0]
        TG.RESERVE e COST 2 LABEL user ann => [0,1,1*,0,null]
        TG.ACQUIRE e PREFIX other LABEL user ann => [1,4,0,*,0]
        TG.ACQUIRE e COST 6 LABEL user ann => -ERR limit calls: the cost exceeds *
        TG.ACQUIRE e COST -1 => -ERR COST must be a non-negative integer
        TG.ACQUIRE e COST 1 COST 1 => -ERR syntax error*
        TG.PEEK e COST 1 => -ERR syntax error*
        TG.ACQUIRE e LABEL user => -ERR a label value is missing
        TG.ACQUIRE e LABEL user a LABEL user b => -ERR duplicate label 'user'
        TG.ACQUIRE e LABEL endpoint other => -ERR labels.endpoint*
        TG.ACQUIRE e UNIT a 1 UNIT a 2 => -ERR each UNIT *
        TG.ACQUIRE e WAIT 600001 => -ERR wait_ms*
        TG.RESERVE e TTL 1 => -ERR TTL must be *
        TG.ACQUIRE e! => -ERR endpoint*
        TG.SETTLE unknown 1 => -ERR *";
    check(&mut client, script);

    node.put_limit("tokens", json!({"unit": "tokens", "rate": 10, "per": "1d"})).await;
    let reserved = client.call("TG.RESERVE e COST 4 UNIT tokens 8 LABEL user bob TTL 900000");
    let reservation = reserved[5].as_str().expect("the request is allowed");
    let script = format!(
        r#"TG.SETTLE {reservation} 1 UNIT tokens 3 => [4,1,3,0,["tokens",8,3,5,0]]
        TG.SETTLE {reservation} 1 => -ERR *already*
        TG.PEEK e LABEL user bob => [1,4,*
        TG.PEEK other UNIT tokens => [1,7,*"#
    );
    check(&mut client, &script);
}

#[tokio::test]
async fn a_waiting_request_delays_no_earlier_reply_and_ends_with_its_connection() {
    let (node, mut holder) = start("");
    node.put_limit("one", json!({"algorithm": "concurrency", "burst_limit": 1, "ttl": "1h"})).await;
    let permit = holder.call("TG.ACQUIRE e");
    let [mut gone, mut waiting] = [(); 2].map(|()| RespClient::connect(&node.resp()));
    for client in [&mut gone, &mut waiting] {
        client.send("PING\r\nTG.ACQUIRE e WAIT 600000\r\n");
        assert_eq!(client.reply(), "PONG");
    }
    gone.socket().shutdown(std::net::Shutdown::Write).expect("the socket is open");
    assert!(gone.is_closed());

    check(&mut holder, &format!("TG.SETTLE {} 1 => [1,*", permit[5].as_str().expect("a permit has a reservation")));
    assert!(matches(&waiting.reply(), "[1,0,0,*"));
}

#[test]
fn connection_commands_and_transactions_reply_as_redis_does() {
    let (_node, mut client) = start("");
    let script = r#"
        HELLO => ["server","tollgate",*"proto",2,*
        CONFIG GET save => ["save",""]
        HELLO 4 => -NOPROTO *
        HELLO 3 SETNAME shop => {*"proto":3*
        CONFIG GET save => {"save":""}
        CONFIG SET save 1 => -ERR unknown subcommand 'SET'*
        CLIENT GETNAME => shop
        CLIENT SETINFO LIB-NAME test => OK
        CLIENT ID => 1
        SELECT 0 => OK
        CONFIG GET databases => {"databases":"16"}
        COMMAND COUNT => 67
        COMMAND INFO increx zadd => [["increx",-2,["write"],1,1,1,[],[],[],[]],null]
        COMMAND INFO get del => [["get",2,["readonly"],1,1,1,*],["del",-2,["write"],1,-1,1,*]]
        COMMAND INFO mget rename => [["mget",-2,["readonly"],1,-1,1,*],["rename",3,["write"],1,2,1,*]]
        COMMAND INFO incr eval => [["incr",2,["write"],1,1,1,*],["eval",-3,["movablekeys"],0,0,0,*]]
        TIME => ["1*","*"]
        COMMAND DOCS ping => {"ping":{*
        INFO persistence => # Persistence*loading:0*
        ECHO => -ERR wrong number of arguments for 'echo' command
        EXEC => -ERR EXEC without MULTI
        MULTI => OK
        INCREX k UBOUND 9 EX 9000 => QUEUED
        DISCARD => OK
        MULTI => OK
        INCREX k UBOUND 9 EX 9000 => QUEUED
        SADD k a => -ERR unknown command 'SADD'*
        EXEC => -EXECABORT *
        MULTI => OK
        MULTI => -ERR MULTI calls can not be nested
        INCREX k UBOUND 9 EX 9000 => QUEUED
        INCREX k EX => QUEUED
        PING => QUEUED
        EXEC => [[1,1],"-ERR syntax error","PONG"]
        QUIT => OK"#;
    check(&mut client, script);
    assert!(client.is_closed());
}
