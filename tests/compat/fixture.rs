//! The files that `recorder/record.py` wrote with the binary of a release.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tollgate_test_support::repository;

/// A folder in `tests/fixtures`, named after its commit.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Fixture(pub(crate) &'static str);

impl Fixture {
    /// The latest release, and the only one whose interfaces are recorded. It has every kind of stored state.
    pub(crate) const BASELINE: Self = Self("d634ccb4");

    /// Its data has limits, usage, reservations, tokens, providers and a batch.
    pub(crate) const OLDEST: Self = Self("29a42c8");

    /// Its data adds allowances, spend, pins, windows of `INCREX`, lane bounds and regions.
    pub(crate) const EXTENDED: Self = Self("2aff97bf");

    /// Its shards share groups. Its data adds corrections, full backups and a provider batch.
    pub(crate) const SHARED: Self = Self("1f06380d");

    /// Every release whose stored data is recorded.
    pub(crate) const ALL: [Self; 4] = [Self::OLDEST, Self::EXTENDED, Self::SHARED, Self::BASELINE];

    pub(crate) fn path(self, file: &str) -> PathBuf {
        repository("tests/fixtures").join(self.0).join(file)
    }

    /// The text of a file, decompressed if its name ends in `.xz`.
    pub(crate) fn text(self, file: &str) -> String {
        if file.ends_with(".xz") {
            output_of(Command::new("xz").arg("-dc").arg(self.path(file)))
        } else {
            fs::read_to_string(self.path(file)).unwrap_or_else(|error| panic!("cannot read {file}: {error}"))
        }
    }

    pub(crate) fn json<T: DeserializeOwned>(self, file: &str) -> T {
        serde_json::from_str(&self.text(file)).unwrap_or_else(|error| panic!("cannot parse {file}: {error}"))
    }

    /// Extracts an archive into a temporary folder.
    pub(crate) fn unpack(self, archive: &str) -> TempDir {
        let folder = TempDir::new().expect("a temporary folder can be created");
        output_of(Command::new("tar").arg("-xmJf").arg(self.path(archive)).current_dir(folder.path()));
        folder
    }
}

/// The standard output of a command that must succeed.
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is UTF-8")
}

/// Replaces text that must be present, so that a planted break cannot miss its target.
#[track_caller]
pub(crate) fn replaced(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from:?} is not in the fixture");
    text.replace(from, to)
}

/// Takes the changelog's step for a program that relies on the recorded default algorithm.
pub(crate) fn with_recorded_algorithm(mut limit: serde_json::Value) -> serde_json::Value {
    if let Some(fields) = limit.as_object_mut() {
        fields.entry("algorithm").or_insert("token_bucket".into());
    }
    limit
}
