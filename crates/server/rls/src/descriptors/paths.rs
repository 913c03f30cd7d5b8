//! The spellings under which a server may serve the path of a descriptor entry.
//!
//! Envoy sends the header `:path` as the visitor wrote it, with its query.

use tollgate_url_path::{normalize, without_parameters};

/// Returns whether a key names a path. The user chooses it, so it can be in any case.
pub(super) fn is_path_key(key: &[u8]) -> bool {
    key.eq_ignore_ascii_case(b"path")
}

/// Returns the normalized path in lowercase: with and without its parameters, and also without a final slash.
pub(super) fn spellings(target: &[u8]) -> Vec<String> {
    let path = target.split(|byte| b"?#".contains(byte)).next().unwrap_or_default();
    let stripped = without_parameters(path);

    let mut spellings = Vec::new();
    for reading in stripped.as_deref().into_iter().chain([path]) {
        let normal = normalize(reading).to_ascii_lowercase();
        spellings.extend(normal.strip_suffix('/').map(str::to_owned));
        spellings.push(normal);
    }
    spellings
}
