//! Unpacks a fixture, including the state that commit dbef14d reported after restarting on it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;
use tollgate_test_support::repository;

/// The number of shards in every fixture.
pub(super) const SHARDS: u32 = 2;

pub(super) struct Fixture {
    folder: TempDir,
    pub(super) expected: Expected,
}

#[derive(Deserialize)]
pub(super) struct Expected {
    pub(super) stopped_at_ms: i64,
    pub(super) buckets: Vec<Bucket>,
    pub(super) limits: Vec<Value>,
    pub(super) silences: Vec<Value>,
    pub(super) duties: BTreeMap<u64, String>,
    pub(super) reservations: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Bucket {
    pub(super) limit: String,
    pub(super) user: String,
    pub(super) remaining: u64,
    /// Whether `remaining` holds for 20 years after the recording.
    pub(super) lasts: bool,
}

impl Fixture {
    pub(super) fn unpack(name: &str) -> Self {
        let folder = TempDir::new().expect("a temporary folder can be created");
        let archive = repository(&format!("tests/fixtures/dbef14d/{name}.tar.xz"));
        let status = Command::new("tar").arg("-xJf").arg(&archive).arg("-C").arg(folder.path()).status();
        assert!(status.expect("tar runs").success(), "cannot unpack {}", archive.display());

        let expected = std::fs::read(folder.path().join("expected.json")).expect("the archive has expectations");
        let mut expected: Expected = serde_json::from_slice(&expected).expect("the expectations are valid");

        // A leaky bucket now reports 0 until it has drained, where the old version reported the free places of its queue.
        expected.buckets.iter_mut().filter(|bucket| bucket.limit == "leaky").for_each(|bucket| bucket.remaining = 0);
        assert!(expected.buckets.iter().any(|bucket| bucket.lasts), "the fixture has usage to check");
        Self { folder, expected }
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        self.expected.duties.keys().copied().collect()
    }

    pub(super) fn data(&self, node: u64) -> PathBuf {
        self.folder.path().join(format!("node-{node}"))
    }

    /// The configuration file that the old version ran with.
    pub(super) fn config(&self) -> PathBuf {
        self.folder.path().join("tollgate.yaml")
    }
}
