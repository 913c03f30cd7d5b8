//! Stores uncommitted ledger batches across a restart. The file remains until the next clean stop, because replaying
//! it is idempotent.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use tollgate_node::{LedgerBatch, decode, encode};

/// A BLAKE3 checksum, followed by the encoded batches.
#[derive(Clone)]
pub(crate) struct LedgerFile {
    folder: PathBuf,
}

impl LedgerFile {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Reads the batches. An unreadable file is moved aside.
    pub(crate) fn load(&self) -> Vec<LedgerBatch> {
        self.read().unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let path = self.path();
                tracing::error!(%error, path = %path.display(), "failed to load uncommitted LLM spend");
                fs::rename(&path, path.with_extension("damaged")).ok();
            }
            Vec::new()
        })
    }

    /// Replaces the file atomically, or removes it if there are no batches.
    pub(crate) fn save(&self, batches: &[LedgerBatch]) -> io::Result<()> {
        let path = self.path();
        if batches.is_empty() {
            return if path.exists() { fs::remove_file(path) } else { Ok(()) };
        }

        // Only the owner may read the file, because labels identify users.
        fs::create_dir_all(&self.folder)?;
        let (temporary, bytes) = (path.with_extension("tmp"), encode(&batches));
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(blake3::hash(&bytes).as_bytes())?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(&self.folder)?.sync_all()
    }

    fn read(&self) -> io::Result<Vec<LedgerBatch>> {
        let content = fs::read(self.path())?;
        let checked = content.split_first_chunk::<32>().filter(|(checksum, bytes)| blake3::hash(bytes) == **checksum);
        let (_, bytes) = checked.ok_or_else(|| io::Error::other("checksum mismatch"))?;
        Ok(decode(bytes)?)
    }

    fn path(&self) -> PathBuf {
        self.folder.join("uncommitted-spend.bin")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_restored_unless_the_file_is_damaged() {
        let data = tempfile::tempdir().expect("a directory");
        let file = LedgerFile::new(data.path().join("llm"));
        assert!(file.load().is_empty());

        // A writer, a sequence number, and empty lists of rows and pins.
        let batches: Vec<LedgerBatch> = decode(&encode(&vec![(7_u128, 1_u64, 0_u64, 0_u64)])).expect("a batch");
        for saved in [&batches[..], &[], &batches[..]] {
            file.save(saved).expect("the directory is writable");
            assert_eq!(file.load(), saved);
        }

        let mut content = fs::read(file.path()).expect("the file exists");
        content[45] ^= 1;
        fs::write(file.path(), content).expect("the file is writable");
        assert!(file.load().is_empty());
        assert!(file.path().with_extension("damaged").exists());
    }
}
