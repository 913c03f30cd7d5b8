//! Reads secret files after checking their permissions.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

/// Maximum size of a secret file, far above that of a private key.
const MAX_BYTES: u64 = 1 << 20;

/// Permission bits for users other than the file's owner and group.
const OTHERS: u32 = 0o007;

/// An unusable credential file. The error never includes the file's contents.
#[derive(Debug, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub struct CredentialError {
    /// The file.
    pub path: PathBuf,
    /// The problem with the file.
    pub problem: String,
}

impl CredentialError {
    /// Creates an error. `problem` continues a sentence that starts with the path.
    pub(crate) fn new(path: &Path, problem: impl Into<String>) -> Self {
        Self { path: path.to_owned(), problem: problem.into() }
    }

    pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self::new(path, format!("cannot be read: {error}"))
    }
}

/// Reads a secret file. Group access is allowed, because Kubernetes secrets need it.
///
/// # Errors
/// Fails if the file is world-accessible, unreadable, too large or not text.
pub(crate) fn read_private(path: &Path) -> Result<Zeroizing<String>, CredentialError> {
    let unreadable = |error| CredentialError::unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;

    // Check the open file, because the path could be replaced between the check and the read.
    let mode = file.metadata().map_err(unreadable)?.permissions().mode();
    if mode & OTHERS != 0 {
        return Err(CredentialError::new(path, "is accessible to all users: restrict it with `chmod 600`"));
    }

    let mut bytes = Zeroizing::new(Vec::new());
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(CredentialError::new(path, format!("is larger than {MAX_BYTES} bytes")));
    }
    let text = Zeroizing::new(tollgate_text::decode(&bytes).map_err(|error| unreadable(error.into()))?);
    Ok(Zeroizing::new(tollgate_text::normalize_lines(&text)))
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
        fs::write(&path, b"secret\xff\0\0").expect("it is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
        for path in [path, folder.path().join("absent"), folder.path().to_owned()] {
            let told = read_private(&path).expect_err("it holds no secret").to_string();
            assert!(told.starts_with(&path.display().to_string()) && !told.contains("secret"), "{told}");
        }
    }
}
