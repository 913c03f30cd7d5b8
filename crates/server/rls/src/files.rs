//! Reads rules from a file or a directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::descriptors::{RepeatedDomains, Rules, RulesError};
use crate::options::Options;

/// Bounds on the files, which are read again to detect changes. The first also ends a cycle of symbolic links.
const MAX_PATHS: usize = 10_000;
const MAX_TOTAL_BYTES: u64 = 16 << 20;

/// The reason why rules could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file or directory could not be read.
    #[error("cannot read {path}: {reason}", path = .0.display(), reason = .1)]
    Unreadable(PathBuf, io::Error),
    /// The path holds too much data.
    #[error("{path} has more than {MAX_PATHS} files or {MAX_TOTAL_BYTES} bytes of rules", path = .0.display())]
    TooLarge(PathBuf),
    /// A file has an error.
    #[error(transparent)]
    Invalid(#[from] RulesError),
}

/// Returns the name and text of each file at or below `root`, sorted by name. Skips editor backups and hidden names,
/// such as the `..data` directory of a Kubernetes volume.
///
/// # Errors
/// Fails if a file is unreadable or not text, or if there are too many files or bytes.
pub fn read(root: &Path) -> Result<Vec<(String, String)>, LoadError> {
    let (mut paths, mut files, mut bytes) = (vec![root.to_owned()], Vec::new(), 0);
    let mut visited = 0;
    while let Some(path) = paths.pop() {
        let unreadable = |error| LoadError::Unreadable(path.clone(), error);
        let metadata = fs::metadata(&path).map_err(unreadable)?;
        visited += 1;
        bytes += metadata.len();
        if visited + paths.len() > MAX_PATHS || bytes > MAX_TOTAL_BYTES {
            return Err(LoadError::TooLarge(root.to_owned()));
        }

        if metadata.is_file() {
            files.push((path.display().to_string(), tollgate_text::read(&path).map_err(unreadable)?));
            continue;
        }
        for entry in fs::read_dir(&path).map_err(unreadable)? {
            let name = entry.map_err(unreadable)?.file_name();
            if !matches!(name.as_encoded_bytes(), [b'.', ..] | [.., b'~']) {
                paths.push(path.join(name));
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Parses the result of [`read`].
///
/// # Errors
/// Returns the first error in the first invalid file.
pub fn parse(files: &[(String, String)], options: &Options) -> Result<Rules, LoadError> {
    let repeated = if options.merge_domains { RepeatedDomains::Merge } else { RepeatedDomains::Reject };
    Ok(Rules::parse(files, repeated)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn each_file_of_a_kubernetes_volume_is_loaded_once() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let at = |name| root.path().join(name);
        fs::create_dir_all(at("..data/team"))?;
        fs::write(at("..data/a.yaml"), "\u{feff}domain: a\r\n")?;
        fs::write(at("..data/team/b"), "domain: b")?;
        fs::write(at("a.yaml~"), "domain: a")?;
        symlink("..data/a.yaml", at("a.yaml"))?;
        symlink("..data/team", at("team"))?;
        let files = read(root.path()).expect("readable files");
        assert_eq!(parse(&files, &Options::default()).expect("valid rules").domains(), 2);

        symlink(".", at("cycle"))?;
        assert!(read(root.path()).is_err() && read(&at("missing")).is_err());
        Ok(())
    }
}
