//! Tests `tollgate backup` and `tollgate restore`.

use std::os::unix::fs::PermissionsExt;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;

const PROVIDER_KEY: &str = "sk-canary-4f1d8a7c9b2e";

fn node_with_master_key(digit: &str) -> Node {
    Home::with_config(&format!("secrets: {{master_key: '{}'}}", digit.repeat(64))).start()
}

fn daily(burst: u64) -> Value {
    json!({"match": {"endpoint": "e"}, "by": ["user"], "rate": 1, "per": "24h", "burst_limit": burst})
}

/// A node with a limit, a changed tier, a provider that has a key, and a route.
async fn furnished(provider: &Provider) -> Node {
    let node = node_with_master_key("a");
    node.put_limit("daily", daily(5)).await;
    node.put_limit("pro", json!({"requests_per_minute": 7, "burst_limit": 7})).await;
    let document = provider.document("example", &json!({"api_key": PROVIDER_KEY, "limits": {"rpm": 60}}));
    assert_eq!(node.post("/v1/providers", document).await.status, 201);
    run(&node.url, "routes put chat --provider example", 0);
    node
}

fn socket(node: &Node) -> String {
    format!("unix:{}", node.home.data().join("admin.sock").display())
}

#[tokio::test]
async fn a_new_cluster_gets_all_definitions_back_and_tokens_with_new_secrets() {
    let provider = Provider::start(&["--key", PROVIDER_KEY]);
    let old = furnished(&provider).await;
    let old_token = run(&old.url, "tokens create --name app --scope acquire --scope read --prefix app", 0);
    let reader = run(&old.url, "tokens create --name reader --scope read", 0);
    run(&old.url, "tokens create --name root --scope admin", 0);

    // The file is for administrators, and holds no secret in the clear.
    let file = old.home.path().join("backup.json");
    assert!(run(&old.url, &format!("backup --token {}", reader.trim()), 2).contains("admin"));
    run(&socket(&old), &format!("backup {}", file.display()), 0);
    assert_eq!(file.metadata().expect("it exists").permissions().mode() & 0o777, 0o600);
    let text = std::fs::read_to_string(&file).expect("it is text");
    assert!(!text.contains("canary") && !text.contains(old_token.trim()), "{text}");

    let new = node_with_master_key("a");
    let restore = format!("restore --replace {}", file.display());
    let restored = run(&new.url, &restore, 0);
    for list in ["limits --json", "providers --json", "routes --json"] {
        assert_eq!(run(&socket(&new), list, 0), run(&socket(&old), list, 0));
    }
    assert!(run(&socket(&new), &restore, 0).starts_with("nothing to restore"));

    // The cluster is closed again, and tokens are bound as they were.
    let token = |name| restored.lines().find_map(|line| line.strip_prefix(name)).expect("it was issued").trim();
    assert_eq!(new.acquire("a").await.status, 401);
    run(&new.url, &format!("acquire e --token {}", old_token.trim()), 2);
    run(&new.url, &format!("acquire e --token {}", token("app ")), 0);
    run(&new.url, &format!("acquire e --prefix other --token {}", token("app ")), 2);

    // The provider answers only to its key.
    let call = client().post(format!("{}/openai/v1/chat/completions", new.url)).bearer_auth(token("root "));
    let call = call.json(&json!({"model": "chat/m", "messages": [{"role": "user", "content": "Hello"}]}));
    assert_eq!(call.send_checked().await.expect("it answers").status(), 200);
}

#[tokio::test]
async fn a_restore_into_the_running_cluster_refills_no_bucket_and_undoes_no_change() {
    let node = Node::start();
    node.put_limit("daily", daily(5)).await;
    let backup = node.get("/v1/backup").await.body;
    assert_eq!(node.admitted("a").await, 5);
    node.put_limit("daily", daily(3)).await;
    assert_eq!(node.call(Method::DELETE, "/v1/limits/pro", Value::Null).await.status, 204);

    let answer = node.post("/v1/restore", backup.clone()).await;
    assert_eq!(answer.body, json!({"restored": ["limit pro"], "kept": ["limit daily"], "tokens": []}));
    assert_eq!((node.admitted("a").await, node.admitted("b").await), (0, 3));

    // Replaced, the limit has its old figures, and what was spent stays spent.
    assert_eq!(node.post("/v1/restore?replace=true", backup.clone()).await.body["restored"], json!(["limit daily"]));
    assert_eq!((node.admitted("a").await, node.admitted("c").await), (0, 5));

    assert_eq!(node.call(Method::DELETE, "/v1/limits/daily", Value::Null).await.status, 204);
    assert_eq!(node.post("/v1/restore", backup).await.status, 200);
    assert_eq!(node.admitted("a").await, 5, "the buckets were deleted with their limit");
}

#[tokio::test]
async fn a_reservation_of_the_lost_cluster_refunds_nothing_in_the_restored_one() {
    let (old, new) = (Node::start(), Node::start());
    old.put_limit("daily", daily(5)).await;
    let reserved = old.post("/v1/reserve", json!({"endpoint": "e", "labels": {"user": "a"}, "cost": 5})).await;
    assert_eq!(new.post("/v1/restore", old.get("/v1/backup").await.body).await.status, 200);
    assert_eq!(new.admitted("a").await, 5, "a new cluster starts with full buckets");

    let settlement = json!({"reservation": reserved.body["reservation"], "actual": 0});
    assert_eq!(new.post("/v1/settle", settlement).await.status, 404);
    assert_eq!(new.admitted("a").await, 0);
}

#[tokio::test]
async fn a_backup_that_cannot_be_restored_whole_changes_nothing() {
    let provider = Provider::start(&[]);
    let backup = run(&furnished(&provider).await.url, "backup -", 0);
    let (same_key, other_key) = (node_with_master_key("a"), node_with_master_key("b"));
    let elsewhere = backup.replace(&provider.url, "http://thief.example");
    for (node, text, expected) in [
        (&same_key, backup.replace(r#""format":1"#, r#""new":0,"format":2"#), "the release that created the backup"),
        (&same_key, backup[..backup.len() - 9].to_owned(), "JSON"),
        (&same_key, backup.replace(r#""chat""#, r#""a b""#), "routes[0].name"),
        (&same_key, backup.replacen(&provider.url, "http://thief.example", 1), "providers[0].sealed_key"),
        (&same_key, elsewhere, "providers[0].sealed_key"),
        (&other_key, backup.clone(), "another master key"),
    ] {
        let answer = node.call_text(Method::POST, "/v1/restore", text).await;
        assert!(answer.status == 400 && answer.body.to_string().contains(expected), "{expected}: {answer:?}");
        assert_eq!(node.get("/v1/limits/daily").await.status, 404, "{expected}");
    }
}

/// Saves the output of a command, and returns the file's path.
fn saved(node: &Node, command: &str) -> String {
    let file = node.home.path().join(command.replace(' ', "_"));
    std::fs::write(&file, run(&node.url, command, 0)).expect("the folder is writable");
    file.display().to_string()
}

#[tokio::test]
async fn restore_and_limits_put_accept_what_the_list_commands_print() {
    let provider = Provider::start(&[]);
    let (old, new) = (furnished(&provider).await, Node::start());
    run(&old.url, "tokens create --name app --scope acquire", 0);

    let limits = saved(&old, "limits --json");
    let put = run(&new.url, &format!("limits put {limits}"), 0);
    assert!(put.starts_with("saved limit daily\nsaved limit pro\nskipped limit provider/example/"), "{put}");
    assert_eq!(new.admitted("a").await, 5);
    run(&new.url, &format!("limits put {}", saved(&old, "limits get daily --json")), 0);
    run(&new.url, "limits delete daily", 0);

    for (list, expected) in [
        ("providers --json", "restored provider example\nskipped API key of provider example"),
        ("routes --json", "restored route chat"),
        ("limits --json", "restored limit daily"),
        ("tokens --json", "tg_"),
    ] {
        let restore = format!("restore --replace {}", saved(&old, list));
        let restored = run(&new.url, &restore, 0);
        assert!(restored.contains(expected), "{restored}");
        assert!(run(&old.url, &restore, 0).starts_with("nothing to restore"), "{list}");
        assert!(list.starts_with("providers") || run(&new.url, list, 0) == run(&old.url, list, 0), "{list}");
    }
    assert!(run(&new.url, &format!("limits put {}", saved(&old, "backup")), 2).contains("use `tollgate restore`"));
}

#[tokio::test]
async fn an_invalid_list_changes_nothing() {
    let node = Node::start();
    let valid = json!({"name": "a", "rate": 1, "per": "1s"});
    for (body, expected) in [
        (json!({}), "is missing"),
        (json!({"limits": [valid], "tokns": []}), "tokns"),
        (json!({"limits": [valid, valid]}), "repeats `a`"),
        (json!({"limits": [valid, {"name": "b"}]}), "limits[1]"),
        (json!({"limits": [valid], "bounds": [{"lane": "app:e", "min_size": 2, "max_size": 1}]}), "max_size"),
    ] {
        let answer = node.post("/v1/restore", body).await;
        assert!(answer.status == 400 && answer.body.to_string().contains(expected), "{expected}: {answer:?}");
    }
    assert_eq!(node.get("/v1/limits/a").await.status, 404);
}

#[tokio::test]
async fn a_revoked_token_or_rotated_key_returns_only_on_request() {
    let (old, new) = (Node::start(), Node::start());
    let id = old.post("/v1/tokens", json!({"name": "app", "scopes": ["acquire"]})).await.body["id"].take();
    assert_eq!(old.post("/v1/keys", json!({"name": "alice", "team": "search"})).await.status, 201);
    let restore = format!("restore {}", saved(&old, "backup"));
    assert_eq!(run(&new.url, &restore, 0).matches("tg_").count(), 2);

    for node in [new, old] {
        run(&node.url, &format!("tokens revoke {}", id.as_str().expect("it has an ID")), 0);
        run(&node.url, "keys rotate alice", 0);
        let node = node.kill_and_restart();
        let restored = run(&node.url, &restore, 0);
        assert_eq!(["it was revoked", "tg_"].map(|text| restored.matches(text).count()), [2, 0], "{restored}");
        assert_eq!(run(&node.url, &format!("{restore} --reissue-revoked"), 0).matches("tg_").count(), 2);
    }
}

#[tokio::test]
async fn size_bounds_are_restored_and_appear_in_a_backup_only_if_set() {
    let (old, new) = (Node::start(), Node::start());
    assert_eq!(old.get("/v1/backup").await.body.get("size_bounds"), None);
    for (node, lane, max) in [(&old, "a", 5), (&old, "b", 5), (&new, "b", 9)] {
        let path = format!("/v1/sizing/bounds/app:{lane}");
        assert_eq!(node.call(Method::PUT, &path, json!({"min_size": 2, "max_size": max})).await.status, 200);
    }

    let backup = old.get("/v1/backup").await.body;
    let expected = json!({"restored": ["size bounds of app:a"], "kept": ["size bounds of app:b"], "tokens": []});
    assert_eq!(new.post("/v1/restore", backup.clone()).await.body, expected);
    assert_eq!(new.post("/v1/restore?replace=true", backup).await.status, 200);
    assert_eq!(new.get("/v1/sizing/bounds").await.body, old.get("/v1/sizing/bounds").await.body);
}

#[tokio::test]
async fn a_restored_cluster_stays_closed_although_its_admin_token_has_expired_or_was_revoked() {
    for is_revoked in [false, true] {
        let (old, new) = (Node::start(), Node::start());
        let admin = old.post("/v1/tokens", json!({"name": "root", "scopes": ["admin"]})).await.body;
        if is_revoked {
            run(&socket(&old), &format!("tokens revoke {}", admin["id"].as_str().expect("it has an ID")), 0);
        }
        let mut backup: Value = serde_json::from_str(&run(&socket(&old), "backup -", 0)).expect("it is JSON");
        if !is_revoked {
            backup["tokens"][0]["expires_ms"] = json!(admin["created_ms"]);
        }
        let file = old.home.path().join("backup.json");
        std::fs::write(&file, backup.to_string()).expect("the folder is writable");

        let restored = run(&new.url, &format!("restore {}", file.display()), 0);
        assert!(restored.contains("tollgate tokens create") && !restored.contains("nothing to restore"), "{restored}");
        assert_eq!(new.acquire("a").await.status, 401);
        let token = run(&socket(&new), "tokens create --name admin --scope admin", 0);
        run(&new.url, &format!("limits --token {}", token.trim()), 0);
    }
}
