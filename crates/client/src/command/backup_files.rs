//! Decides which existing files a new backup may replace or delete: only those that it certainly supersedes.

use std::fs::{self, File};
use std::io::{self, Read};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use tollgate_api::Backup;
use tollgate_backup::{Decoder, MAGIC, Manifest, NAME_FORMAT, Owner};

/// `POST /v1/restore` accepts no larger backup of definitions.
const MAX_DEFINITIONS_BYTES: u64 = 32 << 20;

const READ_BYTES: u64 = 256 << 10;

/// Fails if a backup of definitions would replace a full one.
pub(super) fn check_not_full(file: &Path) -> io::Result<()> {
    if file.is_file() && read_start(file, MAGIC.len() as u64)? == MAGIC {
        return Err(io::Error::other(
            "it is a full backup, and this one has only the definitions; add --full, or name another file",
        ));
    }
    Ok(())
}

/// Fails unless the `new` backup may replace what is at `file`.
pub(super) fn check_replaceable(file: &Path, new: &Manifest) -> io::Result<()> {
    let start = match manifest_bytes(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        start => start?,
    };
    let reason = match Manifest::of_start(&start) {
        Ok(old) if new.follows(&old) => return Ok(()),
        Ok(old) => describe(new.owner_of(&old)).to_owned(),
        Err(error) if start.starts_with(MAGIC) => error.to_string(),
        Err(_) if start.is_empty() || Backup::parse(&read_start(file, MAX_DEFINITIONS_BYTES)?).is_ok() => return Ok(()),
        Err(_) => "it is not a backup".to_owned(),
    };
    Err(io::Error::other(format!("{reason}; move it away, or name another file")))
}

/// Names a backup in a directory by its time. If another cluster's file has that name, it takes the next second.
pub(super) fn name_in(directory: &Path, new: &Manifest) -> io::Result<PathBuf> {
    let mut second = new.taken_ms.div_euclid(1_000);
    loop {
        let time = Timestamp::from_second(second).map_err(io::Error::other)?;
        let path = directory.join(time.strftime(NAME_FORMAT).to_string());
        if path.symlink_metadata().is_err() || own_time(&path, new).is_ok() {
            return Ok(path);
        }
        second += 1;
    }
}

/// Deletes the cluster's oldest intact backups among the files that this command has named. The one at `newest` stays
/// even if a clock was wrong. Returns the other files with such names, each with the reason why it was left.
pub(super) fn prune(
    directory: &Path,
    (newest, manifest): (&Path, &Manifest),
    keep: NonZeroU32,
) -> io::Result<Vec<(PathBuf, String)>> {
    let (mut own, mut left) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        if jiff::civil::DateTime::strptime(NAME_FORMAT, name).is_err() || path == newest {
            continue;
        }

        // A damaged file must not take the place of an intact one.
        match own_time(&path, manifest).and_then(|taken_ms| check_intact(&path).map(|()| taken_ms)) {
            Ok(taken_ms) => own.push((taken_ms, path)),
            Err(reason) => left.push((path, reason.to_string())),
        }
    }
    own.sort();
    left.sort();
    own.iter().rev().skip(keep.get() as usize - 1).try_for_each(|(_, path)| fs::remove_file(path))?;
    Ok(left)
}

/// Returns when a backup was taken. Fails unless it is of the same cluster as `new`.
fn own_time(file: &Path, new: &Manifest) -> io::Result<i64> {
    if !file.symlink_metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let old = Manifest::of_start(&manifest_bytes(file)?).map_err(io::Error::other)?;
    match new.owner_of(&old) {
        Owner::Same => Ok(old.taken_ms),
        owner => Err(io::Error::other(describe(owner))),
    }
}

fn describe(owner: Owner) -> &'static str {
    match owner {
        Owner::Same => "it is a backup of this cluster",
        Owner::Predecessor => "it is a backup of the cluster from which this one was recovered or restored",
        Owner::Other => "it is a backup of another cluster, or of this one before it lost its data",
        Owner::Uncertain => "an earlier release is involved, so it may be a backup of another cluster",
    }
}

fn check_intact(file: &Path) -> io::Result<()> {
    let (mut file, mut decoder, mut bytes) = (File::open(file)?, Decoder::default(), Vec::new());
    while file.by_ref().take(READ_BYTES).read_to_end(&mut bytes)? > 0 {
        decoder.push(&bytes);
        bytes.clear();
        while decoder.next_page().map_err(io::Error::other)?.is_some() {}
    }
    decoder.finish().map(drop).map_err(io::Error::other)
}

fn manifest_bytes(file: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    tollgate_backup::read_start(File::open(file)?, &mut start)?;
    Ok(start)
}

fn read_start(file: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(file)?.take(max_bytes).read_to_end(&mut start)?;
    Ok(start)
}
