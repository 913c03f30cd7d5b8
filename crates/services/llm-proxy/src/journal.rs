//! Keeps a file of the work in flight, so that the next process can account for what a crash has interrupted.
//!
//! Each process appends to its own file. A line of JSON has an entry's number, and its latest value or `null`. No caller
//! waits for the disk: a killed process loses the last few milliseconds, and a power loss about the last second.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::marker::PhantomData;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// The pause after a write, in which further changes accumulate.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);

const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The delay after a failure to account for an earlier file.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A file is rewritten once it has this many lines beyond twice its entries. That also bounds the unwritten changes.
const SPARE_LINES: usize = 16_384;

const EXTENSION: &str = "jsonl";

/// The work in flight of one process. It has one entry for each call that the process admits concurrently.
pub struct Journal<T> {
    shared: Arc<Shared>,
    next_number: AtomicU64,
    values: PhantomData<fn(T)>,
}

/// A place in a [`Journal`]. Its value stays until it is removed, also after a drop.
pub struct JournalEntry<T> {
    shared: Arc<Shared>,
    number: u64,
    is_removed: AtomicBool,
    values: PhantomData<fn(T)>,
}

struct Shared {
    entries: Mutex<Entries>,
    has_changed: Notify,
    /// Held during a write. `None` once the journal has stopped.
    file: tokio::sync::Mutex<Option<JournalFile>>,
}

#[derive(Default)]
struct Entries {
    lines: BTreeMap<u64, String>,
    /// The entries that the file does not have as they are now.
    changed: BTreeSet<u64>,
    /// The lines in the file, including the changes; `None` if it must be rewritten.
    length: Option<usize>,
}

struct JournalFile {
    path: PathBuf,
    open: Option<File>,
}

/// What to write next.
enum Update {
    Append(String),
    Replace(String),
}

impl<T: DeserializeOwned + Send + Serialize + 'static> Journal<T> {
    /// Starts the journal of the process with the unique `id`.
    ///
    /// `account` receives the ID and the remaining entries of each earlier process, until it returns `true`. After a crash,
    /// it can receive them again.
    pub fn start<F: Future<Output = bool> + Send>(
        folder: &Path,
        id: u128,
        account: impl Fn(u128, Vec<T>) -> F + Send + 'static,
    ) -> Self {
        let earlier = files_in(folder);
        tokio::spawn(async move {
            for (id, path) in earlier {
                let failed = |error: &_| tracing::error!(%error, path = %path.display(), "failed to read a journal");
                let Ok(content) = fs::read(&path).inspect_err(failed) else { continue };
                while !account(id, remaining(&content)).await {
                    sleep(RETRY_DELAY).await;
                }
                drop(fs::remove_file(path));
            }
        });

        let file = JournalFile { path: file_of(folder, id), open: None };
        let shared =
            Arc::new(Shared { entries: Mutex::default(), has_changed: Notify::new(), file: Some(file).into() });
        tokio::spawn(Arc::clone(&shared).write_changes());
        Self { shared, next_number: AtomicU64::new(0), values: PhantomData }
    }

    /// Returns an entry without a value.
    pub fn entry(&self) -> JournalEntry<T> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        JournalEntry { shared: Arc::clone(&self.shared), number, is_removed: false.into(), values: PhantomData }
    }

    /// Writes the file for the last time. The entries that remain count as interrupted.
    pub async fn stop(&self) {
        let mut file = self.shared.file.lock().await;
        self.shared.write(&mut file, true).await;
        *file = None;
        self.shared.has_changed.notify_one();
    }
}

impl<T: Serialize> JournalEntry<T> {
    /// Replaces the value, unless the entry was removed.
    pub fn set(&self, value: &T) {
        let line = line(self.number, Some(value));
        let mut entries = self.shared.entries.lock();
        if !self.is_removed.load(Ordering::Relaxed) {
            entries.lines.insert(self.number, line);
            entries.note_change(self.number);
            self.shared.has_changed.notify_one();
        }
    }

    /// Removes the entry permanently.
    pub fn remove(&self) {
        let mut entries = self.shared.entries.lock();
        self.is_removed.store(true, Ordering::Relaxed);
        if entries.lines.remove(&self.number).is_some() {
            entries.note_change(self.number);
            self.shared.has_changed.notify_one();
        }
    }
}

impl Shared {
    async fn write_changes(self: Arc<Self>) {
        let mut sync_at = None;
        loop {
            match sync_at {
                Some(at) => drop(timeout_at(at, self.has_changed.notified()).await),
                None => self.has_changed.notified().await,
            }
            let mut file = self.file.lock().await;
            if file.is_none() {
                return;
            }
            let is_due = sync_at.is_some_and(|at| at <= Instant::now());
            sync_at = (!is_due).then(|| sync_at.unwrap_or(Instant::now() + SYNC_INTERVAL));
            let is_written = self.write(&mut file, is_due).await;
            drop(file);
            sleep(if is_written { WRITE_INTERVAL } else { SYNC_INTERVAL }).await;
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a file system may hang, and simulations do not run the proxy")]
    async fn write(&self, slot: &mut Option<JournalFile>, should_sync: bool) -> bool {
        let Some(mut file) = slot.take() else { return false };
        let update = self.entries.lock().take_update();
        let writing = tokio::task::spawn_blocking(move || (file.write(&update, should_sync), file));
        let Ok((written, file)) = writing.await else { return false };
        *slot = Some(file);
        if let Err(error) = &written {
            tracing::warn!(%error, "failed to write the journal of calls in flight");
            self.entries.lock().length = None;
            self.has_changed.notify_one();
        }
        written.is_ok()
    }
}

impl Entries {
    fn note_change(&mut self, number: u64) {
        let is_new = self.changed.insert(number);
        let longest = 2 * self.lines.len() + SPARE_LINES;
        self.length = self.length.map(|length| length + usize::from(is_new)).filter(|length| *length <= longest);
        if self.length.is_none() {
            self.changed.clear();
        }
    }

    fn take_update(&mut self) -> Update {
        if self.length.is_none() {
            self.length = Some(self.lines.len());
            return Update::Replace(self.lines.values().map(String::as_str).collect());
        }
        let latest = |number| self.lines.get(&number).cloned().unwrap_or_else(|| line(number, None::<&()>));
        Update::Append(std::mem::take(&mut self.changed).into_iter().map(latest).collect())
    }
}

impl JournalFile {
    fn write(&mut self, update: &Update, should_sync: bool) -> io::Result<()> {
        let lines = match update {
            // Only the owner may read the file, because labels identify users.
            Update::Replace(lines) if self.open.take().is_some() || self.path.exists() => {
                return tollgate_atomic_file::write_private(&self.path, lines.as_bytes())
                    .and_then(|()| self.open().map(drop));
            }
            Update::Append(lines) | Update::Replace(lines) => lines,
        };
        if !lines.is_empty() {
            self.open()?.write_all(lines.as_bytes())?;
        }
        self.open.iter().filter(|_| should_sync).try_for_each(File::sync_data)
    }

    fn open(&mut self) -> io::Result<&mut File> {
        let file = match self.open.take() {
            Some(file) => file,
            None => {
                fs::create_dir_all(tollgate_atomic_file::folder(&self.path))?;
                OpenOptions::new().create(true).append(true).mode(tollgate_atomic_file::PRIVATE).open(&self.path)?
            }
        };
        Ok(self.open.insert(file))
    }
}

fn line(number: u64, value: Option<&impl Serialize>) -> String {
    serde_json::to_string(&(number, value)).expect("an entry serializes to JSON") + "\n"
}

/// Copies the folders of journals in `source` to `target`, whose next process then accounts for them.
///
/// # Errors
/// Fails if a journal cannot be read or written.
pub fn copy_journals(source: &Path, target: &Path) -> io::Result<()> {
    for folder in fs::read_dir(source).into_iter().flatten().flatten() {
        let target = target.join(folder.file_name());
        fs::create_dir_all(&target)?;
        for (id, path) in files_in(&folder.path()) {
            tollgate_atomic_file::write_private(&file_of(&target, id), &fs::read(path)?)?;
        }
    }
    Ok(())
}

fn file_of(folder: &Path, id: u128) -> PathBuf {
    folder.join(format!("{id:032x}.{EXTENSION}"))
}

/// Lists the journals in a folder, with the IDs of their processes.
fn files_in(folder: &Path) -> Vec<(u128, PathBuf)> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let journals = paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION));
    journals.filter_map(|path| Some((u128::from_str_radix(path.file_stem()?.to_str()?, 16).ok()?, path))).collect()
}

/// Returns the entries that were never removed. A crash can leave the last line incomplete.
fn remaining<T: DeserializeOwned>(content: &[u8]) -> Vec<T> {
    let lines = content.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
    lines.collect::<BTreeMap<u64, Option<T>>>().into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_next_process_receives_the_latest_value_of_each_entry_that_was_not_removed() {
        let folder = tempfile::tempdir().expect("a directory");
        let journal = Journal::start(folder.path(), 7, async |_, _| true);
        let [kept, removed] = [journal.entry(), journal.entry()];
        for value in 0..2 * SPARE_LINES {
            [&kept, &removed].iter().for_each(|entry| entry.set(&value));
            let brief = journal.entry();
            brief.set(&0);
            brief.remove();
            if value % 1_000 == 0 {
                sleep(WRITE_INTERVAL).await;
            }
        }
        removed.remove();
        removed.set(&1);
        journal.stop().await;
        let (_, path) = &files_in(folder.path())[0];
        assert!(fs::read_to_string(path).expect("a file").lines().count() <= SPARE_LINES + 6);

        let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
        let _next = Journal::start(folder.path(), 8, move |id, values: Vec<usize>| {
            std::future::ready(sender.send((id, values)).is_ok())
        });
        assert_eq!(received.recv().await, Some((7, vec![2 * SPARE_LINES - 1])));
        assert_eq!((received.recv().await, files_in(folder.path())), (None, Vec::new()));
    }

    #[test]
    fn the_stored_lines_are_read_up_to_an_incomplete_one() {
        assert_eq!(remaining::<u8>(b"[0,5]\n[1,6]\n[0,null]\n[1,7]\n[1,8"), [7]);
    }
}
