//! Stores uncommitted ledger batches or settlements across a restart.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_node::{decode, encode};

/// A BLAKE3 checksum, followed by the encoded entries.
#[derive(Clone)]
pub(crate) struct LedgerFile {
    folder: PathBuf,
    name: &'static str,
}

impl LedgerFile {
    pub(crate) fn new(folder: PathBuf, name: &'static str) -> Self {
        Self { folder, name }
    }

    /// Reads the entries. An unreadable file is moved aside.
    pub(crate) fn load<T: DeserializeOwned>(&self) -> Vec<T> {
        self.read().unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let path = self.path();
                tracing::error!(%error, path = %path.display(), "failed to load uncommitted LLM spend");
                fs::rename(&path, path.with_extension("damaged")).ok();
            }
            Vec::new()
        })
    }

    /// Reads the entries and removes the file, so that no later process reads them again.
    pub(crate) fn take<T: DeserializeOwned>(&self) -> Vec<T> {
        let entries = self.load();
        if let Err(error) = self.remove() {
            tracing::error!(%error, path = %self.path().display(), "failed to remove file");
        }
        entries
    }

    /// Adds the entries of the file with the same name in another folder.
    pub(crate) fn append_from<T: DeserializeOwned + Serialize>(&self, folder: PathBuf) -> io::Result<()> {
        let entries: Vec<T> = [self, &Self::new(folder, self.name)].into_iter().flat_map(Self::load).collect();
        self.save(&entries)
    }

    /// Replaces the file atomically, or removes it if there are no entries.
    pub(crate) fn save(&self, entries: &[impl Serialize]) -> io::Result<()> {
        let path = self.path();
        if entries.is_empty() {
            return self.remove();
        }

        // Only the owner may read the file, because labels identify users.
        fs::create_dir_all(&self.folder)?;
        let bytes = encode(&entries);
        let content = [blake3::hash(&bytes).as_bytes().as_slice(), &bytes].concat();
        tollgate_atomic_file::replace(&path, tollgate_atomic_file::PRIVATE, &content)?;

        // The folder may be new.
        File::open(self.folder.join(".."))?.sync_all()
    }

    fn remove(&self) -> io::Result<()> {
        if !self.path().exists() {
            return Ok(());
        }
        fs::remove_file(self.path())?;
        File::open(&self.folder)?.sync_all()
    }

    fn read<T: DeserializeOwned>(&self) -> io::Result<Vec<T>> {
        let content = fs::read(self.path())?;
        let checked = content.split_first_chunk::<32>().filter(|(checksum, bytes)| blake3::hash(bytes) == **checksum);
        let (_, bytes) = checked.ok_or_else(|| io::Error::other("checksum mismatch"))?;
        Ok(decode(bytes)?)
    }

    fn path(&self) -> PathBuf {
        self.folder.join(self.name)
    }
}

#[cfg(test)]
mod tests {
    use tollgate_node::LedgerBatch;

    use super::*;

    #[test]
    fn batches_are_restored_unless_the_file_is_damaged() {
        let data = tempfile::tempdir().expect("a directory");
        let file = LedgerFile::new(data.path().join("llm"), "spend.bin");
        assert!(file.load::<LedgerBatch>().is_empty());

        // A writer, a sequence number, and empty lists of rows and pins.
        let batches: Vec<LedgerBatch> = decode(&encode(&vec![(7_u128, 1_u64, 0_u64, 0_u64)])).expect("a batch");
        for saved in [&batches[..], &[], &batches[..]] {
            file.save(saved).expect("the directory is writable");
            assert_eq!(file.load::<LedgerBatch>(), saved);
        }

        let mut content = fs::read(file.path()).expect("the file exists");
        content[45] ^= 1;
        fs::write(file.path(), content).expect("the file is writable");
        assert!(file.load::<LedgerBatch>().is_empty());
        assert!(file.path().with_extension("damaged").exists());
    }
}
