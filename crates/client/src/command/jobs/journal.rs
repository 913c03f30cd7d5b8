//! Records which batch a command submitted, in one small file per command. The files hold no prompts or secrets.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use serde::{Deserialize, Serialize};

use crate::command::notices::notice;

/// Maximum number of files. Beyond it, the least recently used are deleted.
const MAX_ENTRIES: usize = 10_000;

/// Maximum number of batches in an entry. Beyond it, the oldest is dropped.
const MAX_RUNS: usize = 16;

/// The submissions of one command.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Entry {
    /// `None` if the entry cannot be stored.
    #[serde(skip)]
    path: Option<PathBuf>,
    /// The idempotency key. It starts as the fingerprint, so the server deduplicates even if the entry is lost.
    pub(super) key: String,
    /// One batch for each cluster or tenant that ran the command, newest first.
    pub(super) runs: Vec<Run>,
}

/// A submitted batch.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Run {
    pub(super) id: String,
    /// The latest value of `--expires-in`.
    pub(super) expires_in_s: Option<u64>,
    /// Hash of the queue's model settings when the command finished, or `None` until then.
    pub(super) delivered_with: Option<String>,
}

impl Entry {
    /// Reads a command's entry, or starts an empty one.
    pub(super) fn open(fingerprint: String) -> Self {
        let path = folder().map(|folder| folder.join(format!("{fingerprint}.json")));
        let stored = path.as_deref().ok_or_else(|| io::Error::other("no home directory")).and_then(read);
        let stored = stored.unwrap_or_else(|error| {
            notice(&format!("warning: cannot read the record of earlier submissions: {error}"));
            None
        });
        Self { path, ..stored.unwrap_or(Self { key: fingerprint, ..Self::default() }) }
    }

    /// Picks up the changes of concurrent commands.
    pub(super) fn reload(&mut self) {
        if let Some(Ok(Some(stored))) = self.path.as_deref().map(read) {
            *self = Self { path: self.path.take(), ..stored };
        }
    }

    /// Stores a batch as the newest.
    pub(super) fn record(&mut self, run: Run) {
        self.runs.retain(|other| other.id != run.id);
        self.runs.insert(0, run);
        self.runs.truncate(MAX_RUNS);
        self.save();
    }

    /// Stores the entry. A failure is only a warning, so that a read-only home directory does not prevent batches.
    pub(super) fn save(&mut self) {
        if let Some(path) = &self.path
            && let Err(error) = self.write(path)
        {
            notice(&format!(
                "warning: cannot write {}: {error}; this command can resume its first batch only, for 24 hours",
                path.display()
            ));
            self.path = None;
        }
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        if let Some(folder) = path.parent().filter(|_| !path.exists()) {
            fs::create_dir_all(folder)?;
            prune(folder, MAX_ENTRIES - 1)?;
        }
        tollgate_atomic_file::write_private(path, &serde_json::to_vec(self)?)
    }
}

/// Returns an idempotency key that matches no earlier submission.
pub(super) fn random_key() -> String {
    format!("{:032x}", fastrand::u128(..))
}

/// Returns the journal's directory according to the XDG Base Directory Specification.
fn folder() -> Option<PathBuf> {
    let configured = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(configured.or_else(|| Some(env::home_dir()?.join(".local/state")))?.join("tollgate/submissions"))
}

fn read(path: &Path) -> io::Result<Option<Entry>> {
    if !path.exists() {
        return Ok(None);
    }
    Ok(Some(serde_json::from_str(&tollgate_text::read(path)?)?))
}

fn prune(folder: &Path, keep: usize) -> io::Result<()> {
    let mut files: Vec<_> = fs::read_dir(folder)?.flatten().collect();
    files.sort_by_cached_key(|file| file.metadata().and_then(|metadata| metadata.modified()).ok());
    for file in files.iter().rev().skip(keep) {
        // A concurrent command may have deleted it.
        drop(fs::remove_file(file.path()));
    }
    Ok(())
}
