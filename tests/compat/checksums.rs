//! Recorded fixtures are never rewritten: `tests/fixtures/SHA256SUMS` lists every file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tollgate_test_support::repository;

/// In the format of `sha256sum`, with paths from the root of the repository.
const CHECKSUMS: &str = "tests/fixtures/SHA256SUMS";

/// Every file below these folders is a recorded fixture.
const FOLDERS: [&str; 2] = ["tests/fixtures", "tests/cluster/upgrades/0.2.0"];

fn checksum(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn collect(root: &Path, folder: &str, found: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(root.join(folder)).unwrap_or_else(|error| panic!("cannot read {folder}: {error}")) {
        let entry = entry.expect("the folder is readable");
        let name = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            collect(root, &name, found);
        } else if name != CHECKSUMS {
            found.insert(name, checksum(&fs::read(entry.path()).expect("the file is readable")));
        }
    }
}

fn problems(root: &Path) -> Vec<String> {
    let mut found = BTreeMap::new();
    FOLDERS.iter().for_each(|folder| collect(root, folder, &mut found));

    let mut problems = Vec::new();
    for line in fs::read_to_string(root.join(CHECKSUMS)).expect("the list exists").lines() {
        let (listed, name) = line.split_once("  ").unwrap_or_else(|| panic!("malformed line in {CHECKSUMS}: {line}"));
        match found.remove(name) {
            None => problems.push(format!("{name} is missing")),
            Some(actual) if actual != listed => problems.push(format!("{name} was modified")),
            Some(_) => {}
        }
    }
    problems.extend(found.keys().map(|name| format!("{name} is not listed in {CHECKSUMS}")));
    problems
}

#[test]
fn recorded_fixtures_are_unchanged() {
    let problems = problems(&repository(""));
    assert!(problems.is_empty(), "restore recorded fixtures, and record a new format in a new folder: {problems:#?}");
}

#[test]
fn a_modified_a_missing_and_an_unlisted_fixture_are_reported() {
    let root = TempDir::new().expect("a temporary folder can be created");
    let write = |name: &str, text: &str| fs::write(root.path().join(name), text).expect("the folder is writable");
    for folder in ["tests/fixtures/a", FOLDERS[1]] {
        fs::create_dir_all(root.path().join(folder)).expect("the folder is writable");
    }
    let line = |name| format!("{}  tests/fixtures/a/{name}\n", checksum(b"recorded"));
    write(CHECKSUMS, &["same", "edited", "deleted"].map(line).concat());
    write("tests/fixtures/a/same", "recorded");
    write("tests/fixtures/a/edited", "recorded again");
    write("tests/fixtures/a/new", "recorded");

    let expected = [
        "tests/fixtures/a/edited was modified",
        "tests/fixtures/a/deleted is missing",
        "tests/fixtures/a/new is not listed in tests/fixtures/SHA256SUMS",
    ];
    assert_eq!(problems(root.path()), expected);
}
