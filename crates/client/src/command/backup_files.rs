//! Decides which existing files a new backup may replace or delete: only those that it supersedes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::de::IgnoredAny;
use tollgate_backup::{Decoder, MAGIC, Manifest, NAME_FORMAT, Owner};

const READ_BYTES: u64 = 256 << 10;

/// The fields that a backup of definitions has in every release.
const DEFINITIONS_FIELDS: [&str; 5] = ["format", "version", "taken_ms", "limits", "tokens"];

/// Fails unless a backup of definitions may replace what is at `file`.
pub(super) fn check_definitions_replace(file: &Path) -> io::Result<()> {
    // Reading a pipe or a terminal would block.
    if !file.is_file() {
        return Ok(());
    }
    let start = manifest_bytes(file)?;
    if start.starts_with(MAGIC) {
        return Err(io::Error::other(
            "it is a full backup, and this one has only the definitions; add --full, or name another file",
        ));
    }
    if start.is_empty() || holds_definitions(file)? {
        return Ok(());
    }
    Err(io::Error::other("it is not a backup; move it away, or name another file"))
}

/// Returns why the `new` full backup must not replace the one at `file`. Fails if that file is no backup at all.
pub(super) fn objection(file: &Path, new: &Manifest) -> io::Result<Option<String>> {
    let start = if file.is_file() { manifest_bytes(file)? } else { Vec::new() };
    if !start.starts_with(MAGIC) {
        return check_definitions_replace(file).map(|()| None);
    }
    Ok(match Manifest::of_start(&start).map(|old| new.owner_of(&old)) {
        Ok(Owner::Same) => None,
        Ok(owner) => Some(describe(owner).to_owned()),
        Err(error) => Some(error.to_string()),
    })
}

/// Judges only the outermost fields, because the others differ between releases.
fn holds_definitions(file: &Path) -> io::Result<bool> {
    let fields = serde_json::from_reader::<_, BTreeMap<String, IgnoredAny>>(BufReader::new(File::open(file)?));
    Ok(fields.is_ok_and(|fields| DEFINITIONS_FIELDS.iter().all(|name| fields.contains_key(*name))))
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
