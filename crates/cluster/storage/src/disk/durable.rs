//! File and directory syncs that the storage engines omit.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// Makes the entries of a directory durable, and its own name.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    directory.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())
}

/// Makes the whole path to a directory durable, any part of which may be new.
pub(super) fn sync_ancestors(directory: &Path) -> io::Result<()> {
    let directory = directory.canonicalize()?;
    let device = directory.metadata()?.dev();
    for ancestor in directory.ancestors().skip(1) {
        match File::open(ancestor) {
            Ok(file) if file.metadata()?.dev() == device => file.sync_all()?,
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            // We made neither a directory on another file system nor one that we may not read.
            Ok(_) | Err(_) => break,
        }
    }
    Ok(())
}

/// Makes later reads show what the disk has. The last process may have died before its sync, or the sync may have failed: then Linux keeps the
/// unwritten pages and marks them clean (Rebello et al., "Can Applications Recover from fsync Failures?", 2020).
pub(super) fn flush_cache(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    file.sync_all()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}
