//! Checks the settings that keep the first build short and its binary small.

use crate::cargo;

const MANIFEST: &str = include_str!("../../Cargo.toml");

/// Cargo resets `strip` for a package with an override, and crates at levels 2 and 3 share no generic functions.
#[test]
fn the_release_profiles_treat_all_packages_alike() {
    let overrides = ["profile.release.package", "profile.dist.package"];
    assert!(MANIFEST.contains("[profile.release]"));
    assert!(!overrides.iter().any(|table| MANIFEST.contains(table)), "remove the overrides for single packages");
}

#[test]
fn the_binary_does_not_compile_utoipa_or_icu() {
    let tree = cargo(&["tree", "--offline", "--package=tollgate", "--edges=normal", "--prefix=none"]);
    assert!(tree.contains("tollgate-api "));
    assert!(!tree.contains("utoipa"), "a crate of the binary enables utoipa, or the feature `openapi` of tollgate-api");
    assert!(!tree.contains("icu_"), "run `cargo update idna_adapter --precise 1.1.0`");
}
