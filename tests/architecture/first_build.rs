//! Checks the settings that keep the first build short and its binary small.

use crate::cargo;

const MANIFEST: &str = include_str!("../../Cargo.toml");

/// Cargo resets `strip` for a package with an override.
#[test]
fn the_binary_is_stripped() {
    let (_, profiles) = MANIFEST.split_once("[profile.release]").expect("the manifest has a release profile");
    let (release, _) = profiles.split_once("[profile.dist]").expect("the dist profile follows it");
    assert!(release.contains("\nstrip = true\n"));
    assert!(!release.contains("\ntollgate.") && !release.contains("\ntollgate "), "remove the override for `tollgate`");
}

#[test]
fn the_binary_does_not_compile_utoipa_or_icu() {
    let tree = cargo(&["tree", "--offline", "--package=tollgate", "--edges=normal", "--prefix=none"]);
    assert!(tree.contains("tollgate-api "));
    assert!(!tree.contains("utoipa"), "a crate of the binary enables utoipa, or the feature `openapi` of tollgate-api");
    assert!(!tree.contains("icu_"), "run `cargo update idna_adapter --precise 1.1.0`");
}
