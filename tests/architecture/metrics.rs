//! Checks that every method that records a metric is called. The compiler does not report unused public methods.

use std::fs;
use std::path::Path;

/// The Rust code under `path`, without tests, benchmarks and whitespace.
fn product_code(path: &Path) -> String {
    if path.file_stem().is_some_and(|name| name == "tests" || name == "benches") {
        return String::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries.map(|entry| product_code(&entry.expect("a readable entry").path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    let text = fs::read_to_string(path).expect("a readable file");
    text.split("#[cfg(test)]\nmod tests").take(1).flat_map(str::split_whitespace).collect()
}

#[test]
fn the_server_calls_every_method_of_telemetry() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let server = product_code(&crates.join("server")) + &product_code(&crates.join("services"));
    let telemetry = product_code(&crates.join("services/telemetry/src/lib.rs"));
    let functions = telemetry.split("pubfn").skip(1).filter_map(|rest| rest.split_once('('));
    let methods: Vec<_> = functions.filter(|(_, rest)| rest.starts_with("&self")).map(|(name, _)| name).collect();
    assert!(methods.contains(&"fallback"), "{methods:?}");

    for method in methods.iter().filter_map(|method| method.split('<').next()) {
        let is_called =
            ["telemetry", "telemetry()"].iter().any(|receiver| server.contains(&format!("{receiver}.{method}(")));
        assert!(is_called, "the server never calls Telemetry::{method}, so its metrics never move");
    }
}
