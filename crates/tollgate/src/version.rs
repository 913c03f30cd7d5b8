//! `tollgate version`.

use std::collections::BTreeMap;

use serde_json::json;
use tollgate_daemon::FORMATS;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const COMMIT: &str = env!("BUILT_COMMIT");
const TARGET: &str = env!("BUILT_TARGET");

/// Properties in which builds of one commit differ. There are no Cargo features: every build has every function.
const FEATURES: [&str; 2] = [
    if cfg!(target_feature = "crt-static") { "static" } else { "dynamic" },
    if cfg!(debug_assertions) { "debug" } else { "release" },
];

/// The build, for people.
pub(crate) fn text() -> String {
    let formats = FORMATS.map(|(name, version)| format!("{name} {version}")).join(", ");
    let features = FEATURES.join(", ");
    format!("tollgate {VERSION}\ncommit: {COMMIT}\ntarget: {TARGET}\nfeatures: {features}\nformats: {formats}\n")
}

/// The build, for scripts.
pub(crate) fn json() -> String {
    let formats = BTreeMap::from(FORMATS);
    let build =
        json!({"version": VERSION, "commit": COMMIT, "target": TARGET, "features": FEATURES, "formats": formats});
    format!("{build}\n")
}
