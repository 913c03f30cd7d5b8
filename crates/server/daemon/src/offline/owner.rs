//! Gives the files that root has created in a data directory to the directory's owner, whose node must open them.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, Mode, OFlags, openat};
use rustix::process::geteuid;

/// Changes the owner of the files when it is dropped, whether the command has succeeded or not.
pub(super) struct OwnerGuard(PathBuf);

impl OwnerGuard {
    pub(super) fn new(data: &Path) -> Self {
        Self(data.to_owned())
    }

    fn hand_over(&self) -> io::Result<()> {
        let Ok(directory) = File::open(&self.0) else { return Ok(()) };
        let found = directory.metadata()?;
        if geteuid().is_root() && found.uid() != 0 && self.0.join("format").exists() {
            change_below(&directory, (found.uid(), found.gid()))?;
        }
        Ok(())
    }
}

impl Drop for OwnerGuard {
    fn drop(&mut self) {
        if let Err(error) = self.hand_over() {
            eprintln!("tollgate: {}: cannot give the new files to its owner: {error}", self.0.display());
        }
    }
}

/// Follows no link, so that the owner cannot obtain a file outside the directory.
fn change_below(directory: &File, (user, group): (u32, u32)) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        if [c".", c"..", c"lost+found"].contains(&entry.file_name()) {
            continue;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let Ok(file) = openat(directory, entry.file_name(), flags, Mode::empty()).map(File::from) else { continue };
        let found = file.metadata()?;
        if found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
            fchown(&file, Some(user), Some(group))?;
        }
        if found.is_dir() {
            change_below(&file, (user, group))?;
        }
    }
    Ok(())
}
