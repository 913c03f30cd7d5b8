//! Tokens on Redis connections.

use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::resp::RespClient;

use super::script::{check, matches, start, token};

#[tokio::test]
async fn tokens_separate_tenants_and_are_checked_on_open_connections() {
    let (node, mut client) = start("");
    node.put_limit("teams", json!({"by": ["team"], "rate": 5, "per": "1d"})).await;
    let tenant = |name| json!({"name": name, "scopes": ["acquire"], "prefixes": ["shop"], "labels": {"team": name}});
    let (red, blue) = (token(&node, tenant("red")).await, token(&node, tenant("blue")).await);
    let reader = token(&node, json!({"name": "reader", "scopes": ["read"]})).await;
    check(&mut client, "AUTH password => -WRONGPASS *\nINCREX k UBOUND 9 EX 9000 => [1,1]");

    token(&node, json!({"name": "admin", "scopes": ["admin"]})).await;
    let script = format!(
        "INCREX k UBOUND 9 EX 9000 => -NOAUTH Authentication required.
        TG.SETTLE any 1 => -NOAUTH *
        GET k => -NOAUTH *
        DEL k => -NOAUTH *
        SELECT 1 => -NOAUTH *
        MULTI => -NOAUTH *
        ROLE => -NOAUTH *
        AUTH {red}x => -WRONGPASS *
        AUTH {reader} => -NOPERM *
        AUTH {red} => OK
        INCREX k UBOUND 9 EX 9000 => [1,1]
        TG.ACQUIRE e => [1,4,*
        TG.ACQUIRE e LABEL team blue => [1,3,*
        TG.ACQUIRE e PREFIX app => -NOPERM *
        HELLO 3 AUTH default {blue} => {{*
        GET k => null
        DEL k => 0
        INCREX k UBOUND 9 EX 9000 => [1,1]
        TG.ACQUIRE e => [1,4,*
        SELECT 1 => OK
        INCREX k BYINT 5 UBOUND 9 EX 9000 => [5,5]
        AUTH default {red} => OK
        GET k => null
        SELECT 0 => OK
        INCREX k UBOUND 9 EX 9000 => [2,1]
        MULTI => OK
        INCREX k UBOUND 9 EX 9000 => QUEUED"
    );
    check(&mut client, &script);

    let socket = format!("unix:{}", node.home.data().join("admin.sock").display());
    run(&socket, &format!("tokens revoke {}", red.split('_').nth(1).expect("a token contains its ID")), 0);
    check(&mut client, &format!("EXEC => [\"-NOAUTH *\nTG.PEEK e => -NOAUTH *\nAUTH {blue} => OK\nPING => PONG"));

    // An anonymous client cannot take memory from the budget.
    let mut anonymous = RespClient::connect(&node.resp());
    anonymous.send(format!("*1\r\n$100000\r\n{}", "x".repeat(20_000)));
    assert!(matches(&anonymous.reply(), "-NOAUTH *") && anonymous.is_closed());
}
