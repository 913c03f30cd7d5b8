//! Compatibility with older releases.
//!
//! The ordinary tests read fixtures that the first build of version 0.2.0 wrote. The tests of mixed clusters run an older
//! binary and are ignored: `cargo xtask upgrade` builds each release and runs them with it.

mod baseline_data;
mod baseline_frames;
mod contents;
mod new_limits;
mod plain_counters;
mod restored;
mod rolling;
mod scheduled_backups;
mod shared_counters;

use std::path::{Path, PathBuf};

use tollgate_test_support::cluster::Place;

/// The binary of the older release.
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
