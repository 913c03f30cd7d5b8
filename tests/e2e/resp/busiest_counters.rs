//! Lists, reads and deletes counters as an operator.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::Node;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, start, token};

/// Returns these fields of each listed counter.
fn columns(list: &Value, fields: &[&str]) -> Value {
    let counters = list["counters"].as_array().unwrap_or_else(|| panic!("{list}"));
    counters.iter().map(|counter| fields.iter().map(|field| counter[field].clone()).collect::<Value>()).collect()
}

/// Sends a request with a token, and returns the status and the body.
async fn send(node: &Node, token: &str, method: Method, path: &str) -> (u16, Value) {
    let request = client().request(method, format!("{}{path}", node.url)).bearer_auth(token);
    let response = request.send_checked().await.expect("the node responds");
    (response.status().as_u16(), serde_json::from_str(&response.text().await.expect("a body")).unwrap_or_default())
}

#[tokio::test]
async fn commands_through_all_nodes_are_summed_and_are_no_decisions() {
    let places = Vec::from_iter(patient_places(3).into_iter().map(Place::with_resp));
    let cluster = Cluster::of(&places).await;
    cluster.balanced().await;
    let increments = vec!["INCR rl:mallory"; 100];
    let scripts = vec!["EVAL return(redis.call('INCR',KEYS[1])) 1 rl:mallory"; 100];
    let transaction = [&["MULTI"], &increments[..], &["EXEC", "INCR rl:ann", "EXPIRE rl:ann 9000"]].concat();
    for (place, commands) in places.iter().zip([increments, scripts, transaction]) {
        RespClient::connect(&place.resp()).pipeline(&commands);
    }

    // Once the steps have been sampled, the statistics would show them. Each read also shows that it is no traffic.
    let expected = json!([["rl:mallory", 0, "app", 300, "300"], ["rl:ann", 0, "app", 2, "1"]]);
    let mut steps = 0.0;
    for node in cluster.numbers() {
        steps += cluster.metric(node, r#"tollgate_requests_total{outcome="counted"}"#).await;
    }
    for node in cluster.numbers() {
        let is_complete = async || {
            let list = cluster.get(node, "/v1/counters").await.body;
            columns(&list, &["name", "database", "prefix", "commands", "value"]) == expected
                && list["steps"]["completed"].as_f64() == Some(steps)
        };
        until("the node lists all commands", READY, is_complete).await;
        assert_eq!(cluster.get(node, "/v1/stats").await.body["windows"]["1m"]["requests"], 0);
        assert_eq!(cluster.metric(node, r#"tollgate_requests_total{outcome="allowed"}"#).await, 0.0);
    }
    assert_eq!(cluster.get(1, "/v1/overview").await.body["last_minute"]["allowed"], 0);
    assert_eq!(cluster.get(1, "/v1/analytics").await.body["intervals"][0]["requests"]["allowed"], 0);

    let url = &cluster.urls()[1];
    let stats = run(url, "stats", 0);
    let row =
        |name| stats.lines().find(|line| line.ends_with(name)).map(|line| Vec::from_iter(line.split_whitespace()));
    assert!(row("rl:mallory").is_some_and(|row| row.starts_with(&["300", "300", "never", "0", "app"])), "{stats}");
    assert!(row("rl:ann").is_some_and(|row| row.starts_with(&["2", "1", "2h"])), "{stats}");

    assert_eq!(run(url, "counters delete rl:mallory", 0), "deleted counter rl:mallory\n");
    check(&mut RespClient::connect(&places[2].resp()), "GET rl:ann => 1\nEXISTS rl:mallory => 0");
    let list = cluster.get(1, "/v1/counters").await.body;
    assert_eq!(columns(&list, &["name", "exists"]), json!([["rl:ann", true], ["rl:mallory", false]]));
}

#[tokio::test]
async fn every_listed_counter_is_shown_as_text_and_can_be_deleted() {
    let (node, mut client) = start("");
    let (long, secret) = ("k".repeat(100_000), "sk-proj-0123456789abcdefghij");
    client.send(b"*3\r\n$6\r\nINCRBY\r\n$6\r\n\xff\x1b[2J\n\r\n$1\r\n5\r\n");
    assert_eq!(client.reply(), 5);
    let script = format!(
        "SET {long}{{tag}} 1.50 => OK
        INCR rl:{secret} => 1
        INCREX window BYINT 2 UBOUND 9 EX 9000 => [2,2]
        INCREX {{a}}window BYINT 3 UBOUND 9 EX 9000 => [3,3]
        EXISTS window {{a}}window => 2"
    );
    check(&mut client, &script);
    let add = json!({"action": "add", "amount": 4, "endpoint": "login", "labels": {"user": "ann"}});
    assert_eq!(node.post("/v1/counters", json!({"operations": [add]})).await.status, 200);

    let list = node.get("/v1/counters").await.body;
    let hidden = list["counters"][3]["name"].as_str().filter(|name| name.starts_with("rl:(hidden "));
    let expected = json!([
        [r"\xff\x1b[2J\x0a", 0, "5"],
        [format!("{}…", &long[..256]), 0, "1.50"],
        ["login user=ann", null, "4"],
        [hidden, 0, "1"],
        ["window", 0, "2"],
        ["{a}window", 0, "3"],
    ]);
    assert_eq!(columns(&list, &["name", "database", "value"]), expected);
    assert!(run(&node.url, "counters", 0).contains(r"\xff\x1b[2J\x0a"));
    for selector in [r"\xff\x1b[2J\x0a", "--endpoint login --label user=ann", "{a}window", &format!("rl:{secret}")] {
        assert!(run(&node.url, &format!("counters get {selector}"), 0).starts_with("VALUE"));
    }

    for counter in list["counters"].as_array().expect("a list") {
        let delete = format!("counters delete --id {}", counter["id"].as_str().expect("an ID"));
        run(&node.url, &delete, 0);
        assert!(run(&node.url, &delete, 2).contains("no counter"), "{counter}");
    }
    check(&mut client, &format!("EXISTS {long}{{tag}} rl:{secret} window {{a}}window => 0"));
    assert_eq!(node.post("/v1/counters", json!({"operations": [add]})).await.body["results"][0]["count"], 4);
    let audit = node.get("/v1/audit").await.body.to_string();
    assert!(audit.matches("counter_deleted").count() == 6 && !audit.contains(secret), "{audit}");
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_counters_and_an_admin_deletes_in_one_key_space() {
    let (node, mut client) = start("");
    let tenant =
        |name| json!({"name": name, "scopes": ["acquire", "read"], "prefixes": ["shop"], "labels": {"team": name}});
    let (red, blue) = (token(&node, tenant("red")).await, token(&node, tenant("blue")).await);
    let reader = token(&node, json!({"name": "reader", "scopes": ["read"]})).await;
    let admin = token(&node, json!({"name": "admin", "scopes": ["admin"]})).await;
    let in_each_space = |commands: [&str; 4]| {
        let spaces = [(&red, 0), (&red, 3), (&blue, 3), (&admin, 3)];
        let script = |((token, database), command)| format!("AUTH {token} => OK\nSELECT {database} => OK\n{command}\n");
        spaces.into_iter().zip(commands).map(script).collect::<String>()
    };
    check(&mut client, &in_each_space(["SET k 1 => OK", "SET k 2 => OK", "SET k 3 => OK", "SET k 4 => OK"]));

    let (_, all) = send(&node, &reader, Method::GET, "/v1/counters").await;
    let expected = json!([
        ["1", 0, "shop", {"team": "red"}],
        ["4", 3, "app", {}],
        ["3", 3, "shop", {"team": "blue"}],
        ["2", 3, "shop", {"team": "red"}],
    ]);
    assert_eq!(columns(&all, &["value", "database", "prefix", "labels"]), expected);
    let (_, own) = send(&node, &red, Method::GET, "/v1/counters").await;
    assert_eq!((columns(&own, &["value"]), &own["steps"]), (json!([["1"], ["2"]]), &Value::Null));

    let (of_red, of_blue) = ("name=k&database=3&prefix=shop&label.team=red", all["counters"][2]["id"].as_str());
    for (token, method, query, status, value) in [
        (&red, Method::GET, "name=k&database=3", 200, Some("2")),
        (&red, Method::GET, "name=k&database=3&label.team=blue", 403, None),
        (&red, Method::GET, "name=k&database=3&prefix=app", 403, None),
        (&red, Method::GET, "endpoint=login&label.team=blue", 403, None),
        (&red, Method::GET, &format!("id={}", of_blue.expect("an ID")), 404, None),
        (&blue, Method::GET, &format!("id={}", of_blue.expect("an ID")), 200, Some("3")),
        (&red, Method::DELETE, of_red, 403, None),
        (&reader, Method::DELETE, of_red, 403, None),
        (&admin, Method::DELETE, "name=k&database=3&prefix=shop", 404, None),
        (&admin, Method::DELETE, of_red, 204, None),
        (&reader, Method::GET, of_red, 404, None),
    ] {
        let (found, body) = send(&node, token, method.clone(), &format!("/v1/counter?{query}")).await;
        assert_eq!((found, body["value"].as_str()), (status, value), "{method} {query}: {body}");
    }
    check(&mut client, &in_each_space(["GET k => 1", "GET k => null", "GET k => 3", "GET k => 4"]));

    let (_, audit) = send(&node, &admin, Method::GET, "/v1/audit").await;
    let entry = &audit["entries"][0];
    let space = json!({"database": 3, "prefix": "shop", "labels": {"team": "red"}});
    assert_eq!(
        (&entry["action"], &entry["subject"], &entry["before"]),
        (&json!("counter_deleted"), &json!("k"), &space)
    );
    assert!(entry["by"].as_str().is_some_and(|by| by.starts_with("admin")), "{entry}");
}

#[tokio::test]
async fn an_invalid_selection_names_its_field() {
    let node = Node::start();
    for (query, field) in [
        ("", "name"),
        ("name=k&id=1", "name"),
        ("name=k&database=16", "database"),
        ("name=k&database=-1", "database"),
        ("endpoint=login&database=0", "database"),
        ("endpoint=a:b", "endpoint"),
        ("name=k&prefix=a:b", "prefix"),
        ("name=k&label.=1", "labels"),
        ("name=k&team=red", "team"),
        ("id=1&prefix=app", "id"),
    ] {
        let answer = node.call(Method::DELETE, &format!("/v1/counter?{query}"), Value::Null).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!(field)), "{query}");
    }
    assert_eq!(run(&node.url, "counters list", 0), "no commands on counters of the cluster in the last 5m\n");
    assert!(!run(&node.url, "stats", 0).contains("counters"));
}
