//! The walls between the crates, as `crates/README.md` draws them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tollgate_measure::CrateFigures;

/// The crates of ours that each one uses: the map of `crates/README.md`.
const ARROWS: &[(&str, &[&str])] = &[
    ("tollgate", &["client", "example-provider", "replay", "server"]),
    (
        "server",
        &[
            "access",
            "alerts",
            "analytics",
            "api",
            "cluster",
            "config",
            "credentials",
            "feedback",
            "gateway",
            "http",
            "lanes",
            "limiter",
            "llm",
            "llm-proxy",
            "notify",
            "redis",
            "runner",
            "secrets",
            "storage",
            "telemetry",
            "transport",
        ],
    ),
    (
        "http",
        &[
            "access",
            "alerts",
            "analytics",
            "api",
            "cluster",
            "config",
            "feedback",
            "gateway",
            "http-jobs",
            "lanes",
            "limiter",
            "llm",
            "llm-proxy",
            "runner",
            "storage",
            "telemetry",
            "web",
        ],
    ),
    ("http-jobs", &["access", "api", "cluster", "config", "gateway", "jobs", "runner", "web"]),
    ("web", &["access", "api", "cluster", "config", "gateway", "limiter"]),
    ("llm-proxy", &["api", "cluster", "feedback", "gateway", "lanes", "limiter", "llm", "telemetry"]),
    ("runner", &["api", "cluster", "gateway", "jobs", "llm", "llm-proxy", "notify", "storage", "telemetry", "workers"]),
    ("workers", &["cluster", "feedback", "jobs"]),
    ("jobs", &["mistakes", "records"]),
    ("records", &[]),
    ("redis", &["alerts", "api", "cluster", "feedback", "gateway", "jobs", "limiter", "telemetry"]),
    ("gateway", &["access", "analytics", "api", "cluster", "lanes", "limiter", "llm", "rules", "secrets", "telemetry"]),
    ("analytics", &["alerts", "api", "cluster", "feedback", "lanes", "telemetry"]),
    ("lanes", &["cluster", "feedback", "limiter"]),
    ("telemetry", &["alerts", "cluster", "feedback", "limiter", "storage"]),
    ("replay", &["api", "config", "limiter", "shard", "table"]),
    ("config", &["access", "alerts", "api", "feedback", "limiter", "llm", "notify", "rules"]),
    ("rules", &["api", "limiter"]),
    ("notify", &["alerts", "api"]),
    (
        "cluster",
        &[
            "access",
            "alerts",
            "feedback",
            "jobs",
            "limiter",
            "llm",
            "mesh",
            "meta",
            "raft",
            "router",
            "shard",
            "storage",
            "transport",
        ],
    ),
    ("router", &["limiter", "mesh", "raft", "shard"]),
    ("mesh", &["alerts", "jobs", "limiter", "meta", "raft", "records", "shard", "storage", "transport"]),
    ("meta", &["access", "alerts", "feedback", "limiter", "llm"]),
    ("llm", &["limiter", "secrets"]),
    ("shard", &["limiter"]),
    ("raft", &["mistakes", "records", "storage"]),
    ("client", &["api", "slices", "table"]),
    ("slices", &["mistakes"]),
    ("middleware", &["api", "client", "limiter", "rules", "shard"]),
    ("access", &[]),
    ("alerts", &[]),
    ("api", &[]),
    ("feedback", &[]),
    ("limiter", &["labels", "mistakes"]),
    ("labels", &[]),
    ("mistakes", &[]),
    ("storage", &["records"]),
    ("transport", &[]),
    ("credentials", &[]),
    ("example-provider", &[]),
    ("secrets", &[]),
    ("table", &[]),
    ("measure", &[]),
    ("testing", &[]),
    ("xtask", &["api", "client", "feedback", "measure", "table", "testing"]),
    (
        "simulations",
        &[
            "access",
            "alerts",
            "cluster",
            "feedback",
            "jobs",
            "lanes",
            "limiter",
            "llm",
            "raft",
            "slices",
            "storage",
            "transport",
            "workers",
        ],
    ),
    ("interleavings", &["limiter", "mesh", "raft", "shard"]),
    ("model", &[]),
];

/// Libraries that only these crates may use, because it is their purpose to keep them from the others.
const OWNED: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("ractor", &["cluster"]),
    ("raft-engine", &["storage"]),
    ("redb", &["storage"]),
    ("sled", &["storage"]),
    ("axum", &["http", "http-jobs", "middleware", "web"]),
    ("lettre", &["notify"]),
    ("minijinja", &["notify"]),
    ("metrics", &["telemetry"]),
    ("redis", &["redis"]),
];

/// Crates that may use what another owns, for they stand beside the product.
const TOOLS: &[&str] = &["example-provider", "xtask"];

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(arguments).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints text")
}

/// Dependencies of each of our crates, named without `tollgate-`: either our own or those of others. Those of tests and benchmarks are left out.
fn dependencies(are_ours: bool) -> BTreeMap<String, BTreeSet<String>> {
    let metadata: Value =
        serde_json::from_str(&cargo(&["metadata", "--format-version", "1", "--no-deps", "--offline"]))
            .expect("cargo prints JSON");
    let text = |value: &Value| {
        let name = value.as_str().unwrap_or_default();
        name.strip_prefix("tollgate-").unwrap_or(name).to_owned()
    };
    let packages = metadata["packages"].as_array().expect("there are packages");
    let used = |package: &Value| -> BTreeSet<String> {
        let all = package["dependencies"].as_array().into_iter().flatten();
        let is_wanted =
            |dependency: &&Value| dependency["kind"].is_null() && dependency["source"].is_null() == are_ours;
        all.filter(is_wanted).map(|dependency| text(&dependency["name"])).collect()
    };
    packages.iter().map(|package| (text(&package["name"]), used(package))).collect()
}

#[test]
fn crates_depend_on_each_other_as_the_map_says() {
    let arrows: BTreeMap<&str, &[&str]> = ARROWS.iter().copied().collect();
    for (package, used) in &dependencies(true) {
        let ours: Vec<&str> = used.iter().map(String::as_str).collect();
        let expected =
            arrows.get(package.as_str()).unwrap_or_else(|| panic!("{package} is not on the map: add it here"));
        assert_eq!(ours, *expected, "{package} uses other crates than the map says");
    }
}

#[test]
fn what_one_crate_keeps_from_the_others_is_used_by_no_other() {
    for (package, used) in dependencies(false) {
        let foreign = OWNED.iter().filter(|(name, owner)| used.contains(*name) && !owner.contains(&package.as_str()));
        let foreign: Vec<_> = foreign.filter(|_| !TOOLS.contains(&package.as_str())).collect();
        assert!(foreign.is_empty(), "{package} uses what belongs to another: {foreign:?}");
    }
}

#[test]
fn no_mistake_is_planted_in_the_product() {
    let tree = cargo(&["tree", "--offline", "-p", "tollgate", "-e", "features", "--prefix", "none"]);
    assert!(tree.contains("tollgate-limiter feature"), "the tree shows features:\n{tree}");
    let planted: Vec<&str> = tree.lines().filter(|line| line.contains("planted")).collect();
    assert!(planted.is_empty(), "the product is built with {planted:?}");
}

#[test]
fn the_limiter_knows_no_runtime() {
    let tree = cargo(&["tree", "--offline", "-p", "tollgate-limiter", "-e", "normal", "--prefix", "none"]);
    for runtime in ["tokio", "ractor", "openraft", "rand", "getrandom"] {
        let found = tree.lines().any(|line| line.split(' ').next() == Some(runtime));
        assert!(!found, "tollgate-limiter depends on {runtime}");
    }
}

/// The most modules that may import each other in a ring.
const LARGEST_RING: usize = 3;

/// The most lines of code of a crate, without tests, blank lines and comments.
const MOST_LINES: usize = 5_000;

#[test]
fn modules_import_each_other_in_no_large_rings_and_no_crate_is_too_large() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crates are in a folder");
    for entry in std::fs::read_dir(crates).expect("the folder can be read") {
        let folder = entry.expect("the folder can be read").path();
        let root = ["src/lib.rs", "src/main.rs"].map(|root| folder.join(root)).into_iter().find(|root| root.exists());
        let Some(root) = root else { continue };
        let name = folder.file_name().expect("a crate has a name").to_string_lossy().into_owned();
        let figures = CrateFigures::read(&root).unwrap_or_else(|error| panic!("{name}: {error}"));
        if let Some(largest) = figures.rings.first() {
            assert!(largest.len() <= LARGEST_RING, "{name}: a ring of {} modules: {largest:?}", largest.len());
        }
        let found = figures.code_lines();
        assert!(found <= MOST_LINES, "{name} has {found} lines of code: which part has a purpose of its own?");
    }
}
