//! Aggregates call records in memory and writes them to hourly files with limited retention.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_api_service::ApiService;
use tollgate_llm::{AnswerSource, CallFailure, CallRecord, CallStats};
use tollgate_node::Clock;
use tollgate_telemetry::LlmCall;

use crate::millis;
use crate::options::RecordOptions;

/// Maximum number of buffered records. Further records are counted but not written.
const MAX_WAITING: usize = 10_000;

/// The intervals for writing records and for deleting expired files.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

const HOUR_MS: i64 = 3_600_000;
const EXTENSION: &str = "jsonl";

/// Aggregates and stores a node's call records.
pub(crate) struct Tracker {
    /// Counts the calls for `/metrics`.
    api_service: Option<Arc<ApiService>>,
    stats: Mutex<CallStats>,
    waiting: Mutex<Vec<CallRecord>>,
    options: RecordOptions,
}

impl Tracker {
    /// Starts the writer task, which runs until the tracker is dropped.
    pub(crate) fn start(api_service: Arc<ApiService>, clock: Arc<dyn Clock>, options: RecordOptions) -> Arc<Self> {
        let api_service = Some(api_service);
        let tracker = Arc::new(Self { api_service, stats: Mutex::default(), waiting: Mutex::default(), options });
        tokio::spawn(write_on(Arc::downgrade(&tracker), clock));
        tracker
    }

    /// Counts a call, and queues its record for the hourly file.
    pub(crate) fn note(&self, record: CallRecord) {
        self.count(&record);
        let mut waiting = self.waiting.lock();
        if waiting.len() < MAX_WAITING {
            waiting.push(record);
        }
    }

    /// Adds a call to the statistics and the metrics.
    pub(crate) fn count(&self, record: &CallRecord) {
        let is_slow = self.stats.lock().add(record).latency.is_degraded();
        let is_timed = record.source == AnswerSource::Provider && record.error.is_none() && !record.is_batched;
        let is_slow = is_timed.then_some(is_slow);
        if let Some(api_service) = &self.api_service {
            api_service.telemetry().llm_call(&LlmCall { is_slow, ..counted(record) });
        }
    }

    /// Reads the call statistics accumulated since the node started.
    pub(crate) fn stats<T>(&self, read: impl FnOnce(&CallStats) -> T) -> T {
        read(&self.stats.lock())
    }

    /// Deletes the files that have expired by `now_ms`, and returns their number.
    pub(crate) fn clean_up(&self, now_ms: i64) -> io::Result<usize> {
        let retention_ms = millis(self.options.retention);
        let oldest = now_ms.saturating_sub(retention_ms).div_euclid(HOUR_MS);
        let mut removed = 0;
        for (hour, file) in files(&self.options.folder)? {
            if hour < oldest {
                fs::remove_file(file)?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Writes the buffered records.
    fn write(&self) -> io::Result<()> {
        let records = std::mem::take(&mut *self.waiting.lock());
        let Some(last) = records.last() else { return Ok(()) };
        fs::create_dir_all(&self.options.folder)?;
        let path = self.options.folder.join(last.at_ms.div_euclid(HOUR_MS).to_string()).with_extension(EXTENSION);
        let mut lines = Vec::new();
        for record in &records {
            serde_json::to_writer(&mut lines, record)?;
            lines.push(b'\n');
        }
        OpenOptions::new().create(true).append(true).open(path)?.write_all(&lines)
    }
}

/// Converts a call record to its metrics.
fn counted(record: &CallRecord) -> LlmCall<'_> {
    let is_made = record.source == AnswerSource::Provider;
    let of_call = |figure| if is_made { figure } else { 0 };
    LlmCall {
        provider: &record.provider,
        model: &record.model,
        is_answered: record.error.is_none(),
        outcome: record.error.map_or(if is_made { "answered" } else { "cached" }, CallFailure::name),
        input_tokens: of_call(record.input_tokens),
        output_tokens: of_call(record.output_tokens),
        tokens_saved: if is_made { 0 } else { record.input_tokens.saturating_add(record.output_tokens) },
        cost_micros: of_call(record.cost_micros),
        is_slow: None,
    }
}

/// Writes records and deletes expired files until the tracker is dropped.
#[expect(clippy::disallowed_methods, reason = "a slow disk must not hold up calls")]
async fn write_on(tracker: Weak<Tracker>, clock: Arc<dyn Clock>) {
    let mut cleanup = tokio::time::interval(CLEANUP_INTERVAL);
    loop {
        tokio::time::sleep(WRITE_INTERVAL).await;
        let Some(tracker) = tracker.upgrade() else { return };
        let is_cleanup = futures::FutureExt::now_or_never(cleanup.tick()).is_some();
        let now_ms = clock.wall_ms();
        let written = tokio::task::spawn_blocking(move || {
            tracker.write()?;
            if is_cleanup { tracker.clean_up(now_ms) } else { Ok(0) }
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(%error, "failed to write or clean up LLM call records");
        }
    }
}

/// Lists the record files in a directory, each with its hour since the Unix epoch.
fn files(folder: &Path) -> io::Result<Vec<(i64, PathBuf)>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let hour = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
    Ok(entries.filter_map(|entry| hour(entry.ok()?.path())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_are_kept_for_a_while() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let options = RecordOptions { folder: folder.path().join("calls"), retention: Duration::from_secs(2 * 3_600) };
        let tracker = Tracker { api_service: None, stats: Mutex::default(), waiting: Mutex::default(), options };
        assert_eq!(tracker.clean_up(0).ok(), Some(0));
        for hour in 0..5 {
            tracker.note(CallRecord { at_ms: hour * HOUR_MS + 1, ..CallRecord::default() });
            tracker.write().expect("it is written");
        }
        assert_eq!(tracker.clean_up(4 * HOUR_MS + 2).ok(), Some(2));
        let mut hours: Vec<i64> =
            files(&tracker.options.folder).expect("they are there").into_iter().map(|(hour, _)| hour).collect();
        hours.sort_unstable();
        assert_eq!(hours, [2, 3, 4]);
        assert_eq!(tracker.stats(|stats| stats.models().values().map(|model| model.calls).sum::<u64>()), 5);
    }
}
