//! Files that hold a secret.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

/// The largest file of a secret: many times a private key.
const MAX_BYTES: u64 = 1 << 20;

/// Permission of users who neither own the file nor are of its group.
const OTHERS: u32 = 0o007;

/// A file of which no credential can be made. Says nothing of what is in it.
#[derive(Debug, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub struct CredentialError {
    /// The file.
    pub path: PathBuf,
    /// The fault in it.
    pub problem: String,
}

impl CredentialError {
    /// A problem with the file at `path`, as it goes on after the file's name.
    pub(crate) fn new(path: &Path, problem: impl Into<String>) -> Self {
        Self { path: path.to_owned(), problem: problem.into() }
    }

    pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self::new(path, format!("cannot be read: {error}"))
    }
}

/// The text of a file that holds a secret. Its group may read it, as that of a Kubernetes secret must.
///
/// # Errors
/// A file that every user of the machine can read or replace; one that is absent, too large, or no text.
pub(crate) fn read_private(path: &Path) -> Result<Zeroizing<String>, CredentialError> {
    let unreadable = |error| CredentialError::unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;

    // Of the open file, which nobody can exchange for another meanwhile.
    let mode = file.metadata().map_err(unreadable)?.permissions().mode();
    if mode & OTHERS != 0 {
        return Err(CredentialError::new(path, "can be read by anybody on this machine: `chmod 600` it"));
    }

    let mut text = Zeroizing::new(String::new());
    file.take(MAX_BYTES + 1).read_to_string(&mut text).map_err(unreadable)?;
    if text.len() as u64 > MAX_BYTES {
        return Err(CredentialError::new(path, format!("is larger than {MAX_BYTES} bytes")));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_secret_that_anybody_can_read_is_refused() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = folder.path().join("key");
        fs::write(&path, "secret\n").expect("it is written");
        for (mode, is_read) in [(0o600, true), (0o400, true), (0o640, true), (0o644, false), (0o602, false)] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("it is ours");
            let read = read_private(&path);
            assert_eq!(read.as_ref().is_ok_and(|text| **text == "secret\n"), is_read, "{mode:o}: {read:?}");
        }
    }

    #[test]
    fn a_file_that_is_no_text_is_told_without_its_content() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = folder.path().join("key");
        fs::write(&path, b"secret\xff").expect("it is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
        for path in [path, folder.path().join("absent"), folder.path().to_owned()] {
            let told = read_private(&path).expect_err("it holds no secret").to_string();
            assert!(told.starts_with(&path.display().to_string()) && !told.contains("secret"), "{told}");
        }
    }
}
