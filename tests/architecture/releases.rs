//! Forbids the product to name a release, or one of its formats, outside the migration.

use regex::Regex;

use crate::test_targets::files;

/// A release's commit or version, a numbered format, or a description of such a release.
const NAMES: &str = r"(?ix)
    \b(dbef14d|29a42c8|2aff97bf|1f06380d|d634ccb4)
    | (^|[^\d.])0\.[2-9]\.0($|[^\d.]|\.($|\s))
    | \b(encoding|extensions?|revision|protocol)[\ _]\d
    | (\b|_)(older|earlier|old)[\ _](release|peer|build)";

/// The migration, the one constant that says which release may run beside this one, and the tools that test both.
const EXEMPT: [&str; 3] = ["crates/cluster/migration", "crates/domain/metadata/src/version.rs", "crates/tools"];

#[test]
fn only_the_migration_names_a_release() {
    let (root, names) = (crate::workspace().0, Regex::new(NAMES).unwrap());
    let mut offenders = Vec::new();
    for (file, text) in ["rs", "py", "ts", "js"].into_iter().flat_map(|kind| files(&root.join("crates"), kind)) {
        let file = file.strip_prefix(&root).unwrap();
        let is_test = file.iter().any(|part| ["test", "tests", "tests.rs", "dist"].iter().any(|name| part == *name));
        if !is_test && !EXEMPT.iter().any(|exempt| file.starts_with(exempt)) {
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let found = product.lines().filter(|line| names.is_match(line));
            offenders.extend(found.map(|line| format!("{}: {}", file.display(), line.trim())));
        }
    }
    assert!(offenders.is_empty(), "move what these lines serve to tollgate-migration: {offenders:#?}");
}

#[test]
fn names_of_releases_are_detected() {
    let names = Regex::new(NAMES).unwrap();
    for line in ["as `29a42c8` wrote it", "// Since 0.4.0.", "mod encoding_3;", "Extension 12", "fn has_older_peer()"] {
        assert!(names.is_match(line), "{line}");
    }
    for line in ["192.0.2.0/24", "an older version of the limits", "the file's extension"] {
        assert!(!names.is_match(line), "{line}");
    }
}
