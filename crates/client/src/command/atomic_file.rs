//! Replaces files atomically. After a crash, a file has the old content or the new.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::NamedTempFile;

/// Writes a file that only its owner can read.
pub(super) fn write_private(file: &Path, content: &[u8]) -> io::Result<()> {
    commit(draft(file, 0o600)?, file, content)
}

/// Writes a file and keeps its permissions. A new file gets the default permissions.
pub(super) fn write(file: &Path, content: &[u8]) -> io::Result<()> {
    let Ok(existing) = file.metadata() else { return commit(draft(file, 0o666)?, file, content) };
    let draft = draft(file, 0o600)?;
    draft.as_file().set_permissions(existing.permissions())?;
    commit(draft, file, content)
}

/// Checks that a file can be written, without creating or changing it.
pub(super) fn check(file: &Path) -> io::Result<()> {
    draft(file, 0o600)?.write_all(b"\n")?;
    match File::options().write(true).open(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn draft(file: &Path, mode: u32) -> io::Result<NamedTempFile> {
    // A rename would replace a device or a link, such as /dev/stdout, instead of writing to it.
    if file.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("not a regular file"));
    }
    let draft = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder(file));
    draft.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::new(error.kind(), "the directory does not exist"),
        _ => error,
    })
}

fn commit(mut draft: NamedTempFile, file: &Path, content: &[u8]) -> io::Result<()> {
    draft.write_all(content)?;
    draft.as_file().sync_all()?;
    draft.persist(file)?;
    File::open(folder(file))?.sync_all()
}

pub(super) fn folder(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
