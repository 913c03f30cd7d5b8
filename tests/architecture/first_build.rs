//! Checks the settings that keep the first build short and the `dist` profile fully optimized.

use std::collections::BTreeSet;

use crate::cargo;

const MANIFEST: &str = include_str!("../../Cargo.toml");

/// The packages that a profile overrides, with their optimization levels.
fn levels(profile: &str) -> BTreeSet<(&'static str, &'static str)> {
    let header = format!("[profile.{profile}.package]");
    let table = MANIFEST.lines().skip_while(|line| *line != header).skip(1).take_while(|line| !line.starts_with('['));
    table.filter_map(|line| line.split_once(".opt-level = ")).collect()
}

#[test]
fn dist_undoes_every_lower_level_of_release() {
    let lowered = levels("release").into_iter().filter(|(_, level)| *level != "3");
    let expected: BTreeSet<_> = lowered.map(|(package, _)| (package, "3")).collect();
    assert!(!expected.is_empty());
    assert_eq!(levels("dist"), expected);
}

#[test]
fn the_binary_does_not_compile_utoipa_or_icu() {
    let tree = cargo(&["tree", "--offline", "--package=tollgate", "--edges=normal", "--prefix=none"]);
    assert!(tree.contains("tollgate-api "));
    assert!(!tree.contains("utoipa"), "a crate of the binary enables utoipa, or the feature `openapi` of tollgate-api");
    assert!(!tree.contains("icu_"), "run `cargo update idna_adapter --precise 1.1.0`");
}
