//! Chooses the newest full backup in a directory, by the time in its manifest.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use jiff::civil::DateTime;
use tollgate_backup::{MAGIC, Manifest, NAME_FORMAT, Owner, read_start};

use super::{OfflineError, utc};

/// The newest backup of a directory.
pub(super) struct Newest {
    pub(super) file: PathBuf,
    /// The number of full backups there.
    count: usize,
    /// The other files from which no later one continues, and their manifests.
    pub(super) rivals: Vec<(PathBuf, Manifest)>,
    manifest: Manifest,
}

impl Newest {
    /// Returns `None` unless `path` is a directory.
    ///
    /// Fails if it has no full backup, or a file whose manifest is unreadable may be newer.
    pub(super) fn find(path: &Path) -> Result<Option<Self>, OfflineError> {
        if path == Path::new("-") || !path.is_dir() {
            return Ok(None);
        }
        let failure =
            |path: &Path, error: io::Error| OfflineError::Source { path: path.to_owned(), source: error.into() };
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        for entry in fs::read_dir(path).map_err(|error| failure(path, error))? {
            let file = entry.map_err(|error| failure(path, error))?.path();
            match read_manifest(&file) {
                Ok(manifest) => backups.extend(manifest.map(|manifest| (file, manifest))),
                Err(error) => unreadable.push((file, error)),
            }
        }
        backups.sort_by(|one, other| (one.1.taken_ms, &one.0).cmp(&(other.1.taken_ms, &other.0)));

        let (count, newest) = (backups.len(), backups.pop());
        unreadable.retain(|(file, _)| newest.as_ref().is_none_or(|newest| may_be_newer(file, newest)));
        if let Some((file, error)) = unreadable.into_iter().max_by(|one, other| one.0.cmp(&other.0)) {
            let problem = format!("{error}; it may be the newest backup, so name the file to use");
            return Err(failure(&file, io::Error::other(problem)));
        }
        let (file, manifest) = newest.ok_or_else(|| failure(path, io::Error::other("holds no full backup")))?;

        let (mut rivals, mut later) = (Vec::new(), vec![manifest.clone()]);
        while let Some((file, older)) = backups.pop() {
            if !later.iter().any(|later| later.continues(&older)) {
                rivals.push((file, older.clone()));
            }
            later.push(older);
        }
        Ok(Some(Self { file, count, rivals, manifest }))
    }

    /// Returns whether a cluster and its restored or recovered copy have both gone on to take backups.
    pub(super) fn has_diverged(&self) -> bool {
        let descends = |copy: &Manifest, original: &Manifest| copy.owner_of(original) == Owner::Predecessor;
        self.rivals.iter().any(|(_, rival)| descends(&self.manifest, rival) || descends(rival, &self.manifest))
    }

    /// Says which file was chosen.
    pub(super) fn announcement(&self) -> String {
        format!("using {}, the newest full backup of {} there\n", self.file.display(), self.count)
    }

    /// Lists the newest backup of each cluster. A cluster that has come back empty has the newest of all.
    pub(super) fn ambiguity(&self) -> String {
        let line = |file: &Path, manifest: &Manifest| {
            let bytes = file.metadata().map_or(0, |found| found.len());
            format!("\n  {} ({}, {bytes} bytes)", file.display(), utc(manifest.taken_ms))
        };
        let rivals: String = self.rivals.iter().map(|(file, manifest)| line(file, manifest)).collect();
        let doubt =
            if self.has_diverged() { "a copy that has diverged from its original" } else { "one that began empty" };
        format!(
            "the directory holds backups of several clusters, and the newest may be of {doubt}; \
             compare the latest of each with `tollgate backup --verify FILE`, and name the file to restore:{}{rivals}",
            line(&self.file, &self.manifest)
        )
    }
}

/// Returns `None` for a hidden file such as an incomplete backup, and for one that has neither the name nor the start
/// of a full backup.
fn read_manifest(file: &Path) -> io::Result<Option<Manifest>> {
    if file.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".") || !file.is_file() {
        return Ok(None);
    }
    let mut start = Vec::new();
    let read = File::open(file).and_then(|file| read_start(file, &mut start));
    if !start.starts_with(MAGIC) && file.extension().is_none_or(|extension| extension != "backup") {
        return Ok(None);
    }
    read?;
    Manifest::of_start(&start).map(Some).map_err(io::Error::other)
}

/// Compares the names if `tollgate backup` has given both, because copying changes a file's time.
fn may_be_newer(file: &Path, (newest, manifest): &(PathBuf, Manifest)) -> bool {
    let named_time = |file: &Path| DateTime::strptime(NAME_FORMAT, file.file_name()?.as_encoded_bytes()).ok();
    if let Some((time, newest)) = named_time(file).zip(named_time(newest)) {
        return time > newest;
    }
    let modified = file.metadata().and_then(|found| found.modified()).ok();
    let since_epoch = modified.and_then(|modified| modified.duration_since(UNIX_EPOCH).ok());
    since_epoch.is_none_or(|time| time.as_millis() >= manifest.taken_ms.unsigned_abs().into())
}
