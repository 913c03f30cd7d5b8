//! Stores the daily traffic totals, so that they survive a restart.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tokio::task::JoinHandle;
use tollgate_alerts::traffic::DailyTraffic;

/// The file of daily totals in a data directory.
pub(super) struct TrafficFile {
    path: PathBuf,
    saving: Option<JoinHandle<()>>,
}

impl TrafficFile {
    pub(super) fn new(data: &Path) -> Self {
        Self { path: data.join("daily-traffic.json"), saving: None }
    }

    /// Reads the totals. They start at zero if the file is missing or damaged.
    pub(super) fn load(&self) -> DailyTraffic {
        let loaded = fs::read(&self.path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        loaded.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "failed to load daily traffic totals");
            }
            DailyTraffic::default()
        })
    }

    /// Saves the totals in the background, unless the previous save is still in flight.
    #[expect(clippy::disallowed_methods, reason = "a file system may hang, and simulations do not run the server")]
    pub(super) fn save(&mut self, daily: DailyTraffic) {
        if self.saving.as_ref().is_some_and(|saving| !saving.is_finished()) {
            return;
        }
        let path = self.path.clone();
        self.saving = Some(tokio::task::spawn_blocking(move || {
            if let Err(error) = replace(&path, &daily) {
                tracing::warn!(%error, "failed to save daily traffic totals");
            }
        }));
    }
}

/// Replaces the file atomically. Only its owner may read it, because keys identify users.
fn replace(path: &Path, daily: &DailyTraffic) -> io::Result<()> {
    tollgate_atomic_file::replace(path, tollgate_atomic_file::PRIVATE, &serde_json::to_vec(daily)?)
}

#[cfg(test)]
mod tests {
    use tollgate_alerts::traffic::{TrafficKey, TrafficReport};

    use super::*;

    /// A stored file, which must stay readable.
    const FORMAT_1: &str = r#"{"day":"2026-12-28","closed":null,
        "open":{"observed_ms":10000,"allowed":7,"denied":2,"failed":1,"keys":[],"denied_keys":[]},
        "keys":{"keys":[[{"prefix":"app","limit":"pro","key":"user=42"},[9,0]]],"floor":0},
        "denied_keys":{"keys":[],"floor":0}}"#;

    #[test]
    fn the_first_format_loads_completely() {
        let data = tempfile::tempdir().expect("a directory");
        let file = TrafficFile::new(data.path());
        fs::write(&file.path, FORMAT_1).expect("the directory is writable");
        assert_eq!(serde_json::json!(file.load()), FORMAT_1.parse::<serde_json::Value>().expect("valid JSON"));
    }

    #[test]
    fn totals_are_restored_unless_the_file_is_damaged() {
        let data = tempfile::tempdir().expect("a directory");
        let file = TrafficFile::new(data.path());
        let mut daily = file.load();
        daily.add(&TrafficReport { allowed: 3, keys: vec![(TrafficKey::default(), 3)], ..TrafficReport::default() });
        replace(&file.path, &daily).expect("the directory is writable");
        assert_eq!(file.load(), daily);

        fs::write(&file.path, "{").expect("the file is writable");
        assert_eq!(file.load(), DailyTraffic::default());
    }
}
