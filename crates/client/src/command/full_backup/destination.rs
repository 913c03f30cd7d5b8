//! Where a full backup is written. A file appears under its name only once it is complete and durable.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tollgate_backup::Manifest;

use super::FullBackupArguments;
use crate::command::{Failure, backup_files};

pub(super) enum Destination {
    StandardOutput,
    File(Draft),
}

/// An incomplete file. Its name is fixed, so that the next attempt reuses what a killed one has left.
pub(super) struct Draft {
    file: File,
    /// `None` once it has its final name.
    path: Option<PathBuf>,
    /// The path from the command line.
    target: PathBuf,
}

impl Destination {
    pub(super) fn open(FullBackupArguments { file, keep }: &FullBackupArguments) -> Result<Self, Failure> {
        let target = file.as_deref().filter(|file| *file != "-");
        let opened = match target {
            _ if keep.is_some() && !target.is_some_and(Path::is_dir) => {
                Err(io::Error::other("--keep needs an existing directory"))
            }
            Some(target) => Draft::open(target).map(Self::File),
            None if io::stdout().is_terminal() => Err(io::Error::other("it is a terminal; name a file")),
            None => Ok(Self::StandardOutput),
        };
        opened.map_err(|source| unwritable(target, source))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match self {
            Self::StandardOutput => io::stdout().write_all(bytes).map_err(|source| unwritable(None, source)),
            Self::File(draft) => draft.file.write_all(bytes).map_err(|source| unwritable(Some(&draft.target), source)),
        }
    }

    /// Completes the output, and returns the file's path.
    pub(super) fn commit(self, manifest: &Manifest) -> Result<Option<PathBuf>, Failure> {
        match self {
            Self::StandardOutput => io::stdout().flush().map(|()| None).map_err(|source| unwritable(None, source)),
            Self::File(mut draft) => {
                draft.commit(manifest).map(Some).map_err(|source| unwritable(Some(&draft.target), source))
            }
        }
    }
}

fn unwritable(file: Option<&Path>, source: io::Error) -> Failure {
    Failure::Unwritable {
        file: file.map_or_else(|| "to standard output".to_owned(), |file| file.display().to_string()),
        source,
    }
}

impl Draft {
    fn open(target: &Path) -> io::Result<Self> {
        let path = if target.is_dir() {
            target.join(".tollgate.backup.partial")
        } else if target.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::Error::other("the directory does not exist"));
        } else {
            tollgate_atomic_file::check(target)?;
            let name = [".".as_ref(), target.file_name().unwrap_or_default(), ".partial".as_ref()];
            target.with_file_name(OsString::from_iter(name))
        };

        let mut options = File::options();
        options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        let file = options.open(&path)?;

        // Another attempt may have renamed the file since it was opened.
        if file.try_lock().is_err() || path.metadata()?.ino() != file.metadata()?.ino() {
            return Err(io::Error::other("another backup is being written there"));
        }
        file.set_len(0)?;
        Ok(Self { file, path: Some(path), target: target.to_owned() })
    }

    fn commit(&mut self, manifest: &Manifest) -> io::Result<PathBuf> {
        self.file.sync_all()?;
        if self.target.is_dir() {
            return self.rename(backup_files::name_in(&self.target, manifest)?);
        }
        let Some(reason) = backup_files::objection(&self.target, manifest)? else {
            return self.rename(self.target.clone());
        };

        // A schedule may run unattended, so the new backup is stored too. A fixed name bounds the space.
        let spare = self.target.with_added_extension("new");
        let mut problem = format!("{reason}; move it away, or name another file");
        if backup_files::objection(&spare, manifest).is_ok_and(|reason| reason.is_none()) {
            problem += &format!("; the new backup is in {}", self.rename(spare)?.display());
        }
        Err(io::Error::other(problem))
    }

    fn rename(&mut self, path: PathBuf) -> io::Result<PathBuf> {
        self.path.iter().try_for_each(|draft| fs::rename(draft, &path))?;
        self.path = None;
        File::open(tollgate_atomic_file::folder(&path))?.sync_all()?;
        Ok(path)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // The next attempt reuses a draft that cannot be removed.
        drop(self.path.as_ref().map(fs::remove_file));
    }
}
