//! Upgrades of running nodes.
//!
//! `baseline_data` reads a fixture that the first build of version 0.2.0 wrote. The other tests run the previous release
//! and are ignored: `cargo xtask upgrade` builds it and runs them.

mod baseline_data;
mod contents;
mod counting;
mod defaults;
mod matching;
mod rolling;
mod scheduled_backups;
mod shared_counters;

use std::path::{Path, PathBuf};

use tollgate_test_support::cluster::Place;

/// The binary of the previous release.
fn baseline() -> PathBuf {
    std::env::var_os("BASELINE_BINARY").expect("`cargo xtask upgrade` builds the binary and runs this test").into()
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/cluster/upgrades/0.2.0").join(name)
}

/// The same place, where `binary` runs instead of the binary under test.
fn running(binary: &Path, place: Place) -> Place {
    let prefix = ["sh", "-c", r#"shift && exec "$0" "$@""#, &binary.display().to_string()].map(str::to_owned).into();
    Place { prefix, ..place }
}
