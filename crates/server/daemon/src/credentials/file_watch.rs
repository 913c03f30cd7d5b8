//! Detects file changes by polling metadata.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A set of files and their last observed versions.
#[derive(Debug)]
pub(crate) struct FileWatch {
    files: Vec<PathBuf>,
    seen: Vec<Option<Version>>,
}

/// Identifies a version of a file by its inode, size and change time.
type Version = (u64, u64, i64, i64);

impl FileWatch {
    /// Watches `files` from now on. Any may be absent.
    pub(crate) fn new(files: Vec<PathBuf>) -> Self {
        let seen = files.iter().map(|file| version(file)).collect();
        Self { files, seen }
    }

    /// True if any file has changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        let now: Vec<_> = self.files.iter().map(|file| version(file)).collect();
        let has_changed = now != self.seen;
        self.seen = now;
        has_changed
    }
}

fn version(file: &Path) -> Option<Version> {
    let file = fs::metadata(file).ok()?;
    Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_noticed_once() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let (file, new) = (folder.path().join("file"), folder.path().join("new"));
        let mut watch = FileWatch::new(vec![file.clone()]);
        assert!(!watch.take_change());
        fs::write(&file, "one").expect("it is written");
        assert_eq!([watch.take_change(), watch.take_change()], [true, false]);
        fs::write(&new, "two").expect("it is written");
        fs::rename(&new, &file).expect("it is replaced");
        assert_eq!([watch.take_change(), watch.take_change()], [true, false]);
        fs::remove_file(&file).expect("it is removed");
        assert!(watch.take_change());
    }
}
