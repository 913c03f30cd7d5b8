//! Creates, validates and exclusively locks the data directory.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{OpenError, durable, replacement};

/// A data directory, locked for as long as this value lives.
#[derive(Debug)]
pub(super) struct DataDirectory {
    path: PathBuf,
    /// The locked file. The operating system releases the lock when the process exits, even after a crash.
    lock: File,
}

const LOCK_FILE: &str = "lock";
pub(super) const FORMAT_FILE: &str = "format";
const SYNC_MARK: &str = "synced";
const LOG: &str = "raft-log";
const STATE: &str = "state";
const RECORDS: &str = "records";
/// The entries that hold the stored state.
pub(super) const STORES: [&str; 4] = [SYNC_MARK, LOG, STATE, RECORDS];
/// Exists while the directory is being erased.
const ERASING_FILE: &str = "erasing";
const FORMAT_NAME: &str = "tollgate-storage";
/// Version of the layout of a data directory.
pub const FORMAT_VERSION: u32 = 1;
/// Names allowed in an otherwise empty directory. A new file system or a failed initialization creates them.
const NOT_CONTENT: [&str; 3] = ["lost+found", LOCK_FILE, FORMAT_DRAFT_FILE];
const FORMAT_DRAFT_FILE: &str = "format.new";

impl DataDirectory {
    /// Opens and locks the directory, and initializes it if it is missing or empty.
    pub(super) fn open(path: &Path) -> Result<Self, OpenError> {
        let directory = Self::open_to_replace(path)?;
        replacement::unfinished(path).map_or(Ok(directory), |draft| Err(OpenError::UnfinishedReplacement { draft }))
    }

    /// Like [`DataDirectory::open`], but accepts the draft of a replacement.
    pub(super) fn open_to_replace(path: &Path) -> Result<Self, OpenError> {
        fs::create_dir_all(path).map_err(|error| creation_error(path, error))?;
        let known = check_format(path)?;
        let lock = lock(path)?;
        if !known {
            durable::sync_ancestors(path).map_err(|error| OpenError::from_io(path, error))?;
            write_format(path).map_err(|error| OpenError::from_io(&path.join(FORMAT_FILE), error))?;
        }
        let directory = Self { path: path.to_owned(), lock };
        replacement::complete(path).map_err(|error| OpenError::from_io(path, error))?;
        if path.join(ERASING_FILE).exists() {
            directory.erase().map_err(|error| OpenError::from_io(path, error))?;
        }
        Ok(directory)
    }

    /// Deletes the log, the snapshots and the records. After a crash, the next opening completes this.
    pub(super) fn erase(&self) -> io::Result<()> {
        let (marker, sync) = (self.path.join(ERASING_FILE), || File::open(&self.path)?.sync_all());
        File::create(&marker)?;
        sync()?;
        for path in STORES.map(|store| self.path.join(store)) {
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else if path.exists() {
                fs::remove_file(path)?;
            }
        }
        sync()?;
        fs::remove_file(marker)?;
        sync()
    }

    /// Returns the lock file's path if that file has been deleted or replaced.
    pub(super) fn lost_lock(&self) -> Option<PathBuf> {
        let path = self.path.join(LOCK_FILE);
        let is_lost = match path.metadata() {
            Ok(found) => self.lock.metadata().is_ok_and(|held| held.ino() != found.ino()),
            Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        };
        is_lost.then_some(path)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the file that counts synced log records.
    pub(super) fn sync_mark(&self) -> PathBuf {
        self.path.join(SYNC_MARK)
    }

    /// Returns the log directory.
    pub(super) fn log(&self) -> PathBuf {
        self.path.join(LOG)
    }

    /// Returns the snapshot directory.
    pub(super) fn state(&self) -> PathBuf {
        self.path.join(STATE)
    }

    /// Returns the records directory.
    pub(super) fn records(&self) -> PathBuf {
        self.path.join(RECORDS)
    }

    /// Returns an unused path to which a damaged snapshot directory can be moved.
    pub(super) fn damaged_state(&self) -> PathBuf {
        let names = (1u32..).map(|number| self.path.join(format!("state.damaged-{number}")));
        names.into_iter().find(|name| !name.exists()).unwrap_or_else(|| self.path.join("state.damaged"))
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        // Closing is not enough while a child that was just forked shares the file.
        drop(self.lock.unlock());
    }
}

fn creation_error(path: &Path, error: io::Error) -> OpenError {
    match path.metadata() {
        Ok(metadata) if !metadata.is_dir() => OpenError::NotADirectory { path: path.to_owned() },
        _ => OpenError::from_io(path, error),
    }
}

/// Returns `true` for a Tollgate data directory, and `false` for an empty directory.
fn check_format(path: &Path) -> Result<bool, OpenError> {
    let file = path.join(FORMAT_FILE);
    match fs::read(&file) {
        Ok(content) => check_format_content(path, &content).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => check_empty(path).map(|()| false),
        Err(error) => Err(OpenError::from_io(&file, error)),
    }
}

fn check_format_content(path: &Path, content: &[u8]) -> Result<(), OpenError> {
    let path = path.to_owned();
    let version = str::from_utf8(content).ok().and_then(|text| {
        let (name, version) = text.trim_end().split_once(' ')?;
        (name == FORMAT_NAME).then(|| version.parse::<u32>().ok()).flatten()
    });
    match version {
        Some(FORMAT_VERSION) => Ok(()),
        Some(found) if found > FORMAT_VERSION => {
            Err(OpenError::FutureFormat { path, found, supported: FORMAT_VERSION })
        }
        Some(_) | None => Err(OpenError::Foreign { path }),
    }
}

fn check_empty(path: &Path) -> Result<(), OpenError> {
    for entry in fs::read_dir(path).map_err(|error| OpenError::from_io(path, error))? {
        let name = entry.map_err(|error| OpenError::from_io(path, error))?.file_name();
        if !NOT_CONTENT.iter().any(|known| name == *known) {
            return Err(OpenError::Foreign { path: path.to_owned() });
        }
    }
    Ok(())
}

/// Acquires the lock and records the process ID for diagnostics. Failing to write the ID, as on a full disk, does not
/// prevent startup.
fn lock(path: &Path) -> Result<File, OpenError> {
    let file_path = path.join(LOCK_FILE);
    let mut options = File::options();
    let opened = options.read(true).write(true).create(true).truncate(false).open(&file_path);
    let mut file = opened.map_err(|error| OpenError::from_io(&file_path, error))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(OpenError::Locked { path: path.to_owned(), pid: read_pid(&mut file) });
        }
        Err(TryLockError::Error(error)) => return Err(OpenError::from_io(&file_path, error)),
    }

    // The process ID is only for diagnostics. The file lock provides the exclusion.
    if let Err(error) = write_pid(&mut file) {
        tracing::debug!(%error, file = %file_path.display(), "failed to write process ID to lock file");
    }

    Ok(file)
}

fn read_pid(file: &mut File) -> Option<u32> {
    let mut content = String::new();
    file.read_to_string(&mut content).ok()?;
    content.trim().parse().ok()
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

/// Writes the format file atomically.
fn write_format(path: &Path) -> io::Result<()> {
    let text = format!("{FORMAT_NAME} {FORMAT_VERSION}\n");
    tollgate_atomic_file::replace(&path.join(FORMAT_FILE), tollgate_atomic_file::ORDINARY, text.as_bytes())
}
