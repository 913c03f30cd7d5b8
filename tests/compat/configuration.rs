//! Checks that configuration keys and environment variables stay compatible.
//!
//! A node rejects unknown keys and values, so removing one makes a recorded configuration invalid.

use std::fs;
use std::path::Path;

use serde::Deserialize;
use tollgate_test_support::binary::tollgate;

use crate::fixture::{Fixture, replaced};
use crate::surface::assert_compatible;

const ARCHIVE: &str = "configuration.tar.xz";

/// An environment variable. An unknown one is ignored, so only the error for `invalid` shows that it is read.
#[derive(Deserialize)]
struct Variable {
    name: String,
    valid: String,
    invalid: String,
}

/// Runs `tollgate config check`, and returns its error.
fn check(folder: &Path, file: &str, variable: Option<(&str, &str)>) -> Option<String> {
    let mut command = tollgate();
    command.args(["config", "check", file]).current_dir(folder).env_clear().envs(variable);
    let output = command.output().expect("the binary starts");
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

fn rejected_files(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("the folder is readable");
    let names = entries.map(|entry| entry.expect("the folder is readable").file_name().display().to_string());
    let files: Vec<_> = names.filter(|name| name.ends_with(".yaml")).collect();
    assert!(files.iter().any(|file| file == "every-key.yaml"), "{files:?}");
    files.iter().filter_map(|file| check(folder, file, None)).collect()
}

fn variable_break(folder: &Path, Variable { name, valid, invalid }: &Variable) -> Option<String> {
    let check = |value| check(folder, "for-variables.yaml", Some((name, value)));
    let is_read = check(invalid).is_some_and(|error| error.contains(name));
    check(valid).or_else(|| (!is_read).then(|| format!("{name} is not read")))
}

#[test]
fn every_key_and_value_is_accepted() {
    let folder = Fixture::BASELINE.unpack(ARCHIVE);
    assert_compatible("the configuration", Fixture::BASELINE.0, &rejected_files(folder.path()));
}

#[test]
fn every_variable_is_read() {
    let folder = Fixture::BASELINE.unpack(ARCHIVE);
    let cases = fs::read(folder.path().join("variables.json")).expect("the file is in the archive");
    let variables: Vec<Variable> = serde_json::from_slice(&cases).expect("the file lists variables");
    let breaks: Vec<_> = variables.iter().filter_map(|variable| variable_break(folder.path(), variable)).collect();
    assert_compatible("the environment", Fixture::BASELINE.0, &breaks);
}

#[test]
fn a_variable_names_the_file() {
    // The invalid address keeps a node from starting if it ignores the file.
    let variables = [("TOLLGATE_CONFIG", "/nonexistent/tollgate.yaml"), ("TOLLGATE_HTTP", "no address")];
    let output = tollgate().arg("serve").envs(variables).output().expect("the binary starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("/nonexistent/tollgate.yaml"), "TOLLGATE_CONFIG is not read: {error}");
}

#[test]
fn a_key_a_value_and_a_variable_that_the_binary_lacks_are_reported() {
    let folder = Fixture::BASELINE.unpack(ARCHIVE);
    let file = folder.path().join("every-key.yaml");
    let recorded = fs::read_to_string(&file).expect("the file is in the archive");
    for (from, to, key) in [
        ("horizon_lead:", "retired:", "cluster.retired"),
        ("cached_input_price:", "retired:", "providers[0].models.large.retired"),
        ("\"sage\"", "\"retired\"", "queue.sizing"),
    ] {
        fs::write(&file, replaced(&recorded, from, to)).expect("the folder is writable");
        let errors = rejected_files(folder.path());
        assert!(matches!(&errors[..], [error] if error.contains(key)), "{key}: {errors:?}");
    }

    let retired = Variable { name: "RETIRED_NAME".to_owned(), valid: "1".to_owned(), invalid: "many".to_owned() };
    assert_eq!(variable_break(folder.path(), &retired).as_deref(), Some("RETIRED_NAME is not read"));
}
