//! Enforces the boundaries between folders, crates and modules that `docs/internals/architecture.md` describes.

mod checked_responses;
mod file_reads;
mod first_build;
mod imports;
mod links;
mod metrics;
mod releases;
mod required_packages;
mod source;
mod test_targets;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The folders, from the top down. A crate may depend on crates of its own folder and of later ones.
const LAYERS: [&str; 12] = [
    "simulations",
    "crates/tollgate",
    "crates/tools",
    "crates/server",
    "crates/services",
    "crates/cluster",
    "crates/middleware",
    "crates/client",
    "crates/domain",
    "crates/limiter",
    "crates/api",
    "crates/support",
];

/// Libraries that only these crates may use, because their purpose is to hide them from the others.
const OWNED: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("ractor", &["bucket-actor", "node"]),
    ("raft-engine", &["storage"]),
    ("redb", &["storage"]),
    ("sled", &["storage"]),
    ("axum", &["http", "middleware"]),
    ("lettre", &["notify"]),
    ("mlua", &["scripts"]),
    ("minijinja", &["notify"]),
    ("metrics", &["telemetry"]),
    ("metrics-exporter-prometheus", &["telemetry"]),
    ("redis", &["redis"]),
];

/// Crates that may use an owned library, because they are not part of a node.
const TOOLS: &[&str] = &["bench", "example-provider", "test-support"];

/// The most modules that may import each other in a ring.
const LARGEST_RING: usize = 3;

/// A package of the workspace.
struct Package {
    /// Without `tollgate-`.
    name: String,
    /// Relative to the workspace.
    folder: PathBuf,
    /// Folders of the packages of ours that it depends on, tests and benchmarks aside.
    uses: Vec<PathBuf>,
    /// Names of its other dependencies, tests and benchmarks aside.
    libraries: Vec<String>,
}

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(arguments).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints text")
}

/// The workspace's folder and its packages.
fn workspace() -> (PathBuf, Vec<Package>) {
    let metadata = cargo(&["metadata", "--format-version", "1", "--no-deps", "--offline"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    let text = |value: &Value| value.as_str().expect("it is text").to_owned();
    let root = PathBuf::from(text(&metadata["workspace_root"]));
    let relative = |path: &Value| Path::new(&text(path)).strip_prefix(&root).expect("it is ours").to_owned();

    let package = |package: &Value| {
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let (ours, others): (Vec<_>, Vec<_>) =
            dependencies.filter(|used| used["kind"].is_null()).partition(|used| used["source"].is_null());
        Package {
            name: text(&package["name"]).trim_start_matches("tollgate-").to_owned(),
            folder: relative(&package["manifest_path"]).parent().expect("a manifest has a folder").to_owned(),
            uses: ours.iter().map(|used| relative(&used["path"])).collect(),
            libraries: others.iter().map(|used| text(&used["name"])).collect(),
        }
    };
    let packages = metadata["packages"].as_array().expect("there are packages").iter().map(package).collect();
    (root, packages)
}

fn layer(folder: &Path) -> usize {
    let layer = LAYERS.iter().position(|layer| folder.starts_with(layer));
    layer.unwrap_or_else(|| panic!("{} is in none of the folders {LAYERS:?}", folder.display()))
}

#[track_caller]
fn assert_builds_without(package: &str, unwanted: &[&str]) {
    let tree = cargo(&["tree", "--offline", "-e", "normal", "--prefix", "none", "-p", package]);
    let mut needed: Vec<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(needed.contains(&package), "the tree of {package} is {needed:?}");
    needed.retain(|name| unwanted.contains(name));
    assert!(needed.is_empty(), "{package} depends on {needed:?}");
}

#[test]
fn dependencies_point_down_the_folders() {
    for Package { folder, uses, .. } in workspace().1 {
        let own = layer(&folder);
        let above: Vec<_> = uses.iter().filter(|used| layer(used) < own).collect();
        assert!(above.is_empty(), "{} depends on folders above it: {above:?}", folder.display());
    }
}

#[test]
fn an_owned_library_is_used_by_no_other_crate() {
    for Package { name, libraries, .. } in workspace().1.iter().filter(|package| !TOOLS.contains(&&*package.name)) {
        let is_used = |library: &str| libraries.iter().any(|used| used == library);
        let foreign: Vec<_> =
            OWNED.iter().filter(|(library, owners)| is_used(library) && !owners.contains(&name.as_str())).collect();
        assert!(foreign.is_empty(), "{name} uses what belongs to another: {foreign:?}");
    }
}

#[test]
fn no_bug_is_planted_in_the_product() {
    let tree = cargo(&["tree", "--offline", "-p", "tollgate", "-e", "features", "--prefix", "none"]);
    assert!(tree.contains("tollgate-limiter feature"), "the tree shows features:\n{tree}");
    let planted: Vec<&str> = tree.lines().filter(|line| line.contains("feature \"planted\"")).collect();
    assert!(planted.is_empty(), "the product is built with {planted:?}");
}

#[test]
fn no_test_double_is_compiled_into_the_product() {
    let tree =
        cargo(&["tree", "--offline", "-p", "tollgate", "-e", "normal", "--prefix", "none", "--format", "{p} [{f}]"]);
    assert!(tree.contains("tollgate-storage"), "the tree shows the crates:\n{tree}");
    let testing: Vec<&str> =
        tree.lines().filter(|line| line.starts_with("tollgate") && line.contains("testing")).collect();
    assert!(testing.is_empty(), "the product is built with {testing:?}");
}

#[test]
fn the_limiter_and_the_domain_have_no_runtime() {
    assert_builds_without("tollgate-limiter", &["tokio", "ractor", "openraft", "rand", "getrandom"]);
    for package in workspace().1.iter().filter(|package| package.folder.starts_with("crates/domain")) {
        assert!(!package.libraries.iter().any(|library| library == "tokio"), "{} uses tokio", package.name);
    }
}

#[test]
fn users_of_the_middleware_do_not_compile_the_command_line() {
    assert_builds_without("tollgate-middleware", &["clap", "comfy-table", "indicatif", "serde-saphyr"]);
}

#[test]
fn xtask_builds_without_the_product() {
    assert_builds_without("xtask", &["tokio", "tollgate-api", "tollgate-limiter"]);
}

#[test]
fn modules_import_each_other_in_no_large_rings() {
    let (root, packages) = workspace();
    for Package { name, folder, .. } in packages.iter().filter(|package| package.folder.starts_with("crates")) {
        let roots = ["src/lib.rs", "src/main.rs"].map(|file| root.join(folder).join(file));
        let file = roots.iter().find(|file| file.exists()).expect("a crate has a root module");
        let modules = source::read_modules(file).unwrap_or_else(|error| panic!("{name}: {error:#}"));
        if let Some(largest) = imports::rings(&modules).first() {
            assert!(largest.len() <= LARGEST_RING, "{name}: a ring of {} modules: {largest:?}", largest.len());
        }
    }
}
