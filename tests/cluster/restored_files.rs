//! Tests that a restored or recovered cluster treats its configuration file as the original does.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, Place, READY};
use tollgate_test_support::llm::{MASTER_KEY, ask};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use crate::durable_state::{join, offline, output, places_in};

const NEW_KEY: &str = "rotated-key";

/// Returns a file with a provider, these routes, and limits that are written as `name=rate`.
fn file(provider: &Provider, key: &str, routes: &[&str], limits: &str) -> String {
    let routes = Vec::from_iter(routes.iter().map(|name| json!({"name": name, "providers": [{"id": "example"}]})));
    let limit = |(name, rate)| format!("- name: {name}\n  match: {{endpoint: {name}}}\n  per: 1h\n  rate: {rate}\n");
    let limits: String = limits.split(' ').filter_map(|word| word.split_once('=')).map(limit).collect();
    let provider = provider.document("example", &json!({"api_key": key}));
    format!(
        "cluster: {{name: production}}\nsecrets: {{master_key: '{MASTER_KEY}'}}\nrate_limits: {{}}\n\
         providers: [{provider}]\nroutes: {}\nlimits:\n{limits}",
        json!(routes)
    )
}

/// Writes a file that was last modified on this day after a fixed date.
fn write(path: &Path, text: &str, day: u64) {
    fs::write(path, text).unwrap();
    let modified = UNIX_EPOCH + Duration::from_secs(1_700_000_000 + day * 86_400);
    File::options().write(true).open(path).unwrap().set_modified(modified).unwrap();
}

/// Returns the limits as `name=rate`, followed by the routes.
fn definitions(url: &str) -> String {
    let list = |name: &str| {
        let mut list: Value = serde_json::from_str(&run(url, &format!("{name} --json"), 0)).unwrap();
        serde_json::from_value::<Vec<Value>>(list[name].take()).unwrap()
    };
    let name = |entry: &Value| entry["name"].as_str().unwrap().to_owned();
    let limits = list("limits").into_iter().map(|limit| format!("{}={}", name(&limit), limit["rate"]));
    Vec::from_iter(limits.chain(list("routes").iter().map(name))).join(" ")
}

async fn until_defined(url: &str, expected: &str) {
    until(expected, READY, async || definitions(url) == expected).await;
}

/// The provider accepts only the new key.
async fn until_key_is_rotated(url: &str) {
    let is_accepted = async || ask(url, "example/m", "Hello", json!({})).await.status == 200;
    until("the provider gets the new key", READY, is_accepted).await;
}

/// Takes a node that last applied the file of day 10 through mistakes and edits.
async fn check_mistakes_and_edits(mut home: Home, id: &str, provider: &Provider) {
    let unchanged = file(provider, "old", &["first", "second"], "api=10 deleted=10 edited=10 removed=1000");
    let before = "api=3 edited=10 removed=1000 first second";
    write(&home.config(), &unchanged.replace("production", "staging").replace("10\n", "99\n"), 11);
    let mut serve = offline(home.path(), &format!("serve --http 127.0.0.1:0 --node {id}"));
    serve.arg("--config").arg(home.config()).arg("--data").arg(home.data());
    assert!(output(serve.env_remove("TOLLGATE_SECRETS__MASTER_KEY"), 2).contains("staging"));

    for (text, day, warning) in [
        (None, 11, "the node has no --config"),
        (Some(unchanged.trim_end_matches("00\n").to_owned()), 11, "seems cut off"),
        (Some(unchanged.replace("\nroutes:", "\n# routes:")), 11, "write `routes: []`"),
        (Some(file(provider, "older", &["first"], "api=5 edited=5")), 9, "its providers and routes are ignored"),
        (Some(unchanged.clone()), 11, "applied configured limits"),
    ] {
        match text {
            Some(text) => write(&home.config(), &text, day),
            None => fs::remove_file(home.config()).unwrap(),
        }
        let mut node = home.start_with(&["--node", id]);
        node.until_logged(warning);
        assert_eq!(definitions(&node.url), before, "node {id}: {warning}");
        home = node.kill();
    }

    write(&home.config(), &file(provider, NEW_KEY, &["first"], "api=10 deleted=10 edited=20"), 12);
    let node = home.start_with(&["--node", id]);
    until_defined(&node.url, "api=3 edited=20 first").await;
    until_key_is_rotated(&node.url).await;

    write(&node.home.config(), &file(provider, NEW_KEY, &[], "api=30 deleted=10 edited=20"), 13);
    node.signal(Signal::HUP);
    until_defined(&node.url, "api=30 edited=20").await;
}

async fn change_through_api(node: &Node) {
    node.put_limit("api", json!({"rate": 3, "per": "1h"})).await;
    assert_eq!(node.call(Method::DELETE, "/v1/limits/deleted", Value::Null).await.status, 204);
}

#[tokio::test]
async fn the_original_and_its_restored_copies_treat_the_same_files_alike() {
    let (provider, home) = (Provider::start(&["--key", NEW_KEY]), Home::new());
    write(
        &home.config(),
        &file(&provider, "old", &["first", "second"], "api=10 deleted=10 edited=10 removed=1000"),
        10,
    );
    let mut original = home.start();
    original.until_logged("applied configured providers and routes");
    change_through_api(&original).await;
    output(&mut offline(original.home.path(), &format!("backup --full full --url {}", original.url)), 0);
    let original = original.kill();

    for id in ["1", "7"] {
        let copy = Home::new();
        output(&mut offline(original.path(), &format!("restore full --node {id} --data {}", copy.data().display())), 0);
        check_mistakes_and_edits(copy, id, &provider).await;
    }
    check_mistakes_and_edits(original, "1", &provider).await;
}

/// Returns places whose nodes each read `{name}-{number}.yaml` in `folder`.
fn configured_places(folder: &Path, name: &str) -> Vec<Place> {
    let configured = |(number, place): (usize, Place)| {
        place.with("TOLLGATE_CONFIG", &folder.join(format!("{name}-{number}.yaml")).display().to_string())
    };
    (1..).zip(places_in(folder, name, 2)).map(configured).collect()
}

#[tokio::test]
async fn a_node_that_had_joined_continues_its_file_and_later_joiners_change_nothing() {
    let (provider, temporary) = (Provider::start(&["--key", NEW_KEY]), tempfile::tempdir().unwrap());
    let folder = temporary.path();
    let configure = |name: &str, key, limits, day| write(&folder.join(name), &file(&provider, key, &[], limits), day);

    // Node 2 joins after a limit of its file was deleted, so it ignores that limit.
    let places = configured_places(folder, "old");
    configure("old-1.yaml", "old", "deleted=10 edited=10", 10);
    configure("old-2.yaml", "old", "deleted=10 edited=10", 10);
    let mut old = Cluster::of(&places[..1]).await;
    run(&old.urls()[0], "limits delete deleted", 0);
    join(&mut old, (2, &places[1]), &places[0]).await;
    old.balanced().await;
    until("node 2 has recorded its providers", READY, async || old.log(2).contains("applied configured providers"))
        .await;
    output(&mut offline(folder, &format!("backup --full full --url {}", old.urls()[0])), 0);
    old.kill(1);
    old.kill(2);

    output(&mut offline(folder, "recover --data old-2 --confirm"), 0);
    output(&mut offline(folder, "restore full --data new-2 --node 2"), 0);
    fs::remove_dir_all(folder.join("old-1")).unwrap();
    for name in ["old", "new"] {
        let (places, mut successor) = (configured_places(folder, name), Cluster::at(&[]));
        let [joiner_file, heir_file] = [1, 2].map(|number| format!("{name}-{number}.yaml"));
        configure(&heir_file, NEW_KEY, "deleted=10 edited=20", 12);
        let heir = successor.add(&places[1], &["--node", "2"]);
        successor.start(heir);
        successor.ready().await;
        let url = successor.urls().remove(0);
        assert_eq!(definitions(&url), "edited=20", "{name}");
        until_key_is_rotated(&url).await;

        configure(&joiner_file, "old", "deleted=10 edited=10", 13);
        let joiner = join(&mut successor, (1, &places[0]), &places[1]).await;
        let has_recorded = async || successor.log(joiner).contains("applied configured providers");
        until("the joiner has recorded its providers", READY, has_recorded).await;
        assert_eq!(definitions(&url), "edited=20", "{name}");
        until_key_is_rotated(&url).await;

        configure(&joiner_file, "old", "deleted=10 edited=30", 14);
        successor.tell(joiner, Signal::HUP);
        until_defined(&url, "edited=30").await;
    }
}
