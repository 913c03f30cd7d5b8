//! Replaces all stores of a data directory in a way that survives a crash at any point.
//!
//! The new stores are built in a draft, which is a data directory of its own. Its first rename commits the replacement.
//! Whoever opens the directory next completes the later steps, each of which can be repeated.
//!
//! ```text
//! replacement.draft ─► replacement.ready ─(old stores out)─► replacement.installing ─(new stores in)─► gone
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::OpenError;
use super::data_directory::{DataDirectory, FORMAT_FILE, STORES};

const DRAFT: &str = "replacement.draft";
const READY: &str = "replacement.ready";
const INSTALLING: &str = "replacement.installing";

/// Collects the old stores until all have moved. It then gets a number.
const REPLACED: &str = "replaced";

/// New stores for a data directory. Until they are committed or discarded, no node starts on that directory.
#[derive(Debug)]
pub struct Replacement {
    directory: PathBuf,
}

impl Replacement {
    /// Begins with an empty draft in `directory`, which the caller must have opened with
    /// [`DiskStorage::open_to_replace`](super::DiskStorage::open_to_replace). Any earlier draft is deleted.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn begin(directory: &Path) -> Result<Self, OpenError> {
        let replacement = Self { directory: directory.to_owned() };
        let draft = replacement.draft();

        // The draft itself stays, because it keeps a node from starting.
        let empty = || {
            fs::create_dir_all(&draft)?;
            fs::read_dir(&draft)?.try_for_each(|entry| remove(&entry?.path()))?;
            sync(directory)
        };
        empty().map_err(|error| OpenError::from_io(&draft, error))?;
        Ok(replacement)
    }

    /// Returns the data directory in which to build the new stores.
    pub fn draft(&self) -> PathBuf {
        self.directory.join(DRAFT)
    }

    /// Deletes the draft, which must be closed.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn discard(self) -> Result<(), OpenError> {
        remove(&self.draft()).map_err(|error| OpenError::from_io(&self.draft(), error))
    }

    /// Makes the draft the directory's content. Both must be closed. Returns the folder with the old stores, unless they
    /// are deleted because `keeps_old` is false.
    ///
    /// # Errors
    /// Fails if the directory is in use or cannot be written.
    pub fn commit(self, keeps_old: bool) -> Result<Option<PathBuf>, OpenError> {
        let _lock = DataDirectory::open_to_replace(&self.directory)?;
        let commit = || {
            fs::rename(self.draft(), self.directory.join(READY))?;
            sync(&self.directory)?;
            match complete(&self.directory)? {
                Some(old) if !keeps_old => remove(&old).map(|()| None),
                old => Ok(old),
            }
        };
        commit().map_err(|error| OpenError::from_io(&self.directory, error))
    }
}

/// Returns the draft of a replacement that was neither committed nor discarded.
pub(super) fn unfinished(directory: &Path) -> Option<PathBuf> {
    Some(directory.join(DRAFT)).filter(|draft| draft.exists())
}

/// Completes a committed replacement of a locked directory. Returns the old stores' folder if this call has named it.
pub(super) fn complete(directory: &Path) -> io::Result<Option<PathBuf>> {
    let [ready, installing, replaced] = [READY, INSTALLING, REPLACED].map(|name| directory.join(name));
    if ready.exists() {
        fs::create_dir_all(&replaced)?;
        fs::copy(directory.join(FORMAT_FILE), replaced.join(FORMAT_FILE))?;
        move_stores(directory, &replaced)?;
        fs::rename(&ready, &installing)?;
        sync(directory)?;
    }
    if !installing.exists() {
        return Ok(None);
    }

    move_stores(&installing, directory)?;
    let names = (1_u32..).map(|number| directory.join(format!("{REPLACED}-{number}")));
    let numbered = names.into_iter().find(|name| !name.exists()).filter(|_| replaced.exists());
    numbered.iter().try_for_each(|numbered| fs::rename(&replaced, numbered))?;
    remove(&installing)?;
    sync(directory).map(|()| numbered)
}

fn move_stores(from: &Path, to: &Path) -> io::Result<()> {
    for store in STORES.iter().filter(|store| from.join(store).exists()) {
        fs::rename(from.join(store), to.join(store))?;
    }
    sync(to).and_then(|()| sync(from))
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskOptions, DiskStorage, GroupId, LogBatch, MetadataKey, Storage};

    async fn write(path: &Path, vote: &str) {
        let (storage, _) = DiskStorage::open_to_replace(path, &DiskOptions::default()).unwrap();
        let mut batch = LogBatch::new();
        batch.put_metadata(GroupId(0), MetadataKey::Vote, vote.into());
        storage.write_synced(batch).await.unwrap();
    }

    fn read(path: &Path) -> Result<String, OpenError> {
        let (storage, _) = DiskStorage::open(path, &DiskOptions::default())?;
        Ok(String::from_utf8(storage.metadata(GroupId(0), MetadataKey::Vote).unwrap()).unwrap())
    }

    async fn drafted(path: &Path) -> Replacement {
        write(path, "old").await;
        let replacement = Replacement::begin(path).unwrap();
        write(&replacement.draft(), "new").await;
        replacement
    }

    #[tokio::test]
    async fn a_draft_keeps_a_node_from_starting_until_it_is_committed_or_discarded() {
        let folder = tempfile::tempdir().unwrap();
        let replacement = drafted(folder.path()).await;
        assert!(matches!(read(folder.path()), Err(OpenError::UnfinishedReplacement { .. })));
        replacement.discard().unwrap();
        assert_eq!(read(folder.path()).unwrap(), "old");

        let old = drafted(folder.path()).await.commit(true).unwrap().unwrap();
        assert_eq!([read(folder.path()).unwrap(), read(&old).unwrap()], ["new", "old"]);
    }

    #[tokio::test]
    async fn a_crash_after_any_rename_of_a_committed_replacement_is_completed() {
        for crash_after in 0..=2 * STORES.len() + 1 {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path();
            fs::rename(drafted(path).await.draft(), path.join(READY)).unwrap();
            fs::create_dir(path.join(REPLACED)).unwrap();
            fs::copy(path.join(FORMAT_FILE), path.join(REPLACED).join(FORMAT_FILE)).unwrap();

            let out = STORES.map(|store| (path.join(store), path.join(REPLACED).join(store)));
            let back = STORES.map(|store| (path.join(INSTALLING).join(store), path.join(store)));
            for (from, to) in
                out.into_iter().chain([(path.join(READY), path.join(INSTALLING))]).chain(back).take(crash_after)
            {
                if from.exists() {
                    fs::rename(from, to).unwrap();
                }
            }
            assert_eq!([read(path).unwrap(), read(&path.join("replaced-1")).unwrap()], ["new", "old"], "{crash_after}");
        }
    }
}
