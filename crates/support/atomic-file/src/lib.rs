//! Replaces files atomically. After a crash, a file has the old content or the new.
//!
//! The content goes into a draft beside the file, which is synced and then renamed. In a data directory, the draft has a
//! fixed name, so that a crash leaves at most one behind. In a user's directory, it has a random name, so that it
//! overwrites nothing.

#![warn(missing_docs)]

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::NamedTempFile;

/// The mode of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;

/// The mode that leaves a file's permissions to the umask.
pub const ORDINARY: u32 = 0o666;

/// Replaces a file of a data directory, which has one writer. The draft is the file's name with `.new` appended.
pub fn replace(file: &Path, mode: u32, content: &[u8]) -> io::Result<()> {
    // A restore can run as root, and must not follow a link that the directory's owner has placed here.
    let path = file.with_added_extension("new");
    fs::remove_file(&path).ok();
    let mut draft = tempfile::Builder::new();
    draft.prefix(path.file_name().unwrap_or_default()).rand_bytes(0).permissions(Permissions::from_mode(mode));
    commit(draft.tempfile_in(folder(file))?, file, content)
}

/// Writes a user's file that only its owner can read.
pub fn write_private(file: &Path, content: &[u8]) -> io::Result<()> {
    commit(draft(file, PRIVATE)?, file, content)
}

/// Writes a user's file and keeps its permissions. A new file gets the default permissions.
pub fn write(file: &Path, content: &[u8]) -> io::Result<()> {
    let Ok(existing) = file.metadata() else { return commit(draft(file, ORDINARY)?, file, content) };
    let draft = draft(file, PRIVATE)?;
    draft.as_file().set_permissions(existing.permissions())?;
    commit(draft, file, content)
}

/// Checks that a user's file can be written, without creating or changing it.
pub fn check(file: &Path) -> io::Result<()> {
    draft(file, PRIVATE)?.write_all(b"\n")?;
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

    // `persist` bypasses libc, where the tests of power losses observe renames.
    fs::rename(draft.path(), file)?;
    draft.disable_cleanup(true);
    File::open(folder(file))?.sync_all()
}

/// Returns the directory that contains a file.
pub fn folder(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_draft_is_replaced_and_not_followed() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let [file, draft, other] = ["key.json", "key.json.new", "other"].map(|name| folder.path().join(name));
        fs::write(&other, "untouched").expect("the directory is writable");
        std::os::unix::fs::symlink(&other, &draft).expect("a link can be made");

        replace(&file, PRIVATE, b"first").expect("it is written");
        replace(&file, PRIVATE, b"second").expect("it is replaced");
        assert_eq!([&file, &other].map(|path| fs::read(path).expect("it exists")), [&b"second"[..], b"untouched"]);
        assert_eq!(file.metadata().expect("it exists").permissions().mode() & 0o777, PRIVATE);
        assert!(draft.symlink_metadata().is_err());
    }
}
