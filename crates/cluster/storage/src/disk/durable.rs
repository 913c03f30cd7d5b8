//! File and directory syncs that the storage engines omit.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// Syncs a directory and its parent.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    directory.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())
}

/// Syncs all ancestors of a directory, because any of them may be new.
pub(super) fn sync_ancestors(directory: &Path) -> io::Result<()> {
    let directory = directory.canonicalize()?;
    let device = directory.metadata()?.dev();
    for ancestor in directory.ancestors().skip(1) {
        match File::open(ancestor) {
            Ok(file) if file.metadata()?.dev() == device => file.sync_all()?,
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            // This process cannot have created an ancestor that is unreadable or on another file system.
            Ok(_) | Err(_) => break,
        }
    }
    Ok(())
}

/// Syncs a file and drops its cached pages, so that later reads reflect the disk. The previous process may have crashed
/// before its sync, or the sync may have failed. After a failure, Linux retains the unwritten pages and marks them
/// clean (Rebello et al., "Can Applications Recover from fsync Failures?", 2020).
pub(super) fn flush_cache(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    file.sync_all()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}
