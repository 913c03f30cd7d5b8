//! A model of a file system with a page cache, driven by the trace of a real process.
//!
//! Sectors are written whole and in any order. The length of a file is independent of its content. Changes of one
//! directory stay in order, and only a sync of that directory makes them durable. As in Linux, a failed sync leaves
//! its data in the cache and never writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use super::process::Event;

const SECTOR_BYTES: usize = 512;

/// Files and directories, both as cached and as durable.
#[derive(Clone)]
pub(super) struct Disk {
    /// The first is the root.
    inodes: Vec<Inode>,
    /// The last step that the workload was told is durable.
    pub(super) acknowledged: u64,
}

#[derive(Clone, Default)]
struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty_sectors: BTreeSet<usize>,
    /// The entries of a directory at its last sync and after each change since. Empty for a file.
    listings: Vec<Listing>,
}

type Listing = BTreeMap<OsString, usize>;

/// The fate of unsynced changes in a power loss.
#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    /// All are lost.
    Everything,
    /// All are kept.
    Nothing,
    /// Names and lengths are kept, content is lost.
    Content,
    /// Each is kept or lost by chance, with this seed.
    Random(u64),
}

/// Content by relative path; `None` is a directory.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Image(pub(super) BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Disk {
    pub(super) fn empty() -> Self {
        Self { inodes: vec![Inode::directory()], acknowledged: 0 }
    }

    pub(super) fn after(mut self, events: &[Event]) -> Self {
        events.iter().for_each(|event| self.apply(event));
        self
    }

    pub(super) fn apply(&mut self, Event { operation, path, number, data }: &Event) {
        match operation.as_str() {
            "create" => self.create(path, Inode::default()),
            "mkdir" => self.create(path, Inode::directory()),
            "unlink" => drop(self.next_listing(path).remove(&name(path))),
            "rename" => self.rename(path, Path::new(str::from_utf8(data).expect("paths are text"))),
            "write" => self.inode(path).write(*number, data),
            "resize" => self.inode(path).resize(*number),
            "allocate" => self.inode(path).grow(*number),
            "sync" => self.inode(path).sync(),
            "evict" => self.inode(path).evict(),
            "fail" if data == b"sync" => self.inode(path).dirty_sectors.clear(),
            "fail" => {}
            "acknowledge" => self.acknowledged = self.acknowledged.max(*number as u64),
            other => panic!("unknown operation {other}"),
        }
    }

    pub(super) fn after_power_loss(&self, loss: Loss) -> Self {
        let mut random = fastrand::Rng::with_seed(if let Loss::Random(seed) = loss { seed } else { 0 });
        let mut disk = self.clone();
        disk.inodes.iter_mut().for_each(|inode| inode.lose_power(loss, &mut random));
        disk
    }

    /// The files as a process reads them.
    pub(super) fn image(&self) -> Image {
        let mut image = Image::default();
        let mut pending = vec![(PathBuf::new(), &self.inodes[0])];
        while let Some((path, inode)) = pending.pop() {
            let children = inode.listings.last().into_iter().flatten();
            pending.extend(children.map(|(name, child)| (path.join(name), &self.inodes[*child])));
            image.0.insert(path, inode.listings.is_empty().then(|| inode.cached.clone()));
        }
        image
    }

    fn inode(&mut self, path: &Path) -> &mut Inode {
        let child = |parent: usize, name| self.inodes[parent].listings.last().expect("it is a directory")[name];
        let number = path.iter().skip(1).fold(0, child);
        &mut self.inodes[number]
    }

    /// Begins a change of the directory that holds `path`.
    fn next_listing(&mut self, path: &Path) -> &mut Listing {
        let listings = &mut self.inode(path.parent().expect("it is not the root")).listings;
        listings.extend(listings.last().cloned());
        listings.last_mut().expect("it is a directory")
    }

    fn create(&mut self, path: &Path, inode: Inode) {
        let number = self.inodes.len();
        self.inodes.push(inode);
        self.next_listing(path).insert(name(path), number);
    }

    fn rename(&mut self, from: &Path, to: &Path) {
        assert_eq!(from.parent(), to.parent(), "a move between directories is not modelled");
        let listing = self.next_listing(from);
        let number = listing.remove(&name(from)).expect("it exists");
        listing.insert(name(to), number);
    }
}

impl Inode {
    fn directory() -> Self {
        Self { listings: vec![Listing::new()], ..Self::default() }
    }

    fn write(&mut self, offset: usize, data: &[u8]) {
        let end = offset + data.len();
        self.grow(end);
        self.cached[offset..end].copy_from_slice(data);
        self.dirty_sectors.extend(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
    }

    fn grow(&mut self, length: usize) {
        self.resize(length.max(self.cached.len()));
    }

    fn resize(&mut self, length: usize) {
        // Should the file grow again, zeros replace the part that was cut.
        if length < self.cached.len() {
            self.dirty_sectors.extend(length / SECTOR_BYTES..self.cached.len().div_ceil(SECTOR_BYTES));
        }
        set_length(&mut self.cached, length);
    }

    fn sync(&mut self) {
        self.write_back(self.cached.len());
        self.listings = self.listings.pop().into_iter().collect();
    }

    fn write_back(&mut self, length: usize) {
        set_length(&mut self.durable, length);
        let end = length.min(self.cached.len());
        for sector in std::mem::take(&mut self.dirty_sectors) {
            let bytes = end.min(sector * SECTOR_BYTES)..end.min((sector + 1) * SECTOR_BYTES);
            self.durable[bytes.clone()].copy_from_slice(&self.cached[bytes]);
        }
    }

    fn evict(&mut self) {
        let mut synced = self.clone();
        synced.sync();
        self.cached = synced.durable;
    }

    fn lose_power(&mut self, loss: Loss, random: &mut fastrand::Rng) {
        let (keeps_length, kept_listings) = match loss {
            Loss::Everything => (false, 1),
            Loss::Nothing | Loss::Content => (true, self.listings.len()),
            Loss::Random(_) => (random.bool(), random.usize(1..=self.listings.len().max(1))),
        };
        self.listings.truncate(kept_listings);
        self.dirty_sectors.retain(|_| match loss {
            Loss::Everything | Loss::Content => false,
            Loss::Nothing => true,
            Loss::Random(_) => random.bool(),
        });

        self.write_back(if keeps_length { self.cached.len() } else { self.durable.len() });
        self.cached.clone_from(&self.durable);
        self.sync();
    }
}

impl Image {
    pub(super) fn write_to(&self, root: &Path) {
        for (path, content) in &self.0 {
            match content {
                Some(content) => fs::write(root.join(path), content).expect("a file can be written"),
                None => fs::create_dir_all(root.join(path)).expect("a directory can be made"),
            }
        }
    }

    /// Panics if the real files differ: then the shim has missed a system call.
    pub(super) fn assert_matches(&self, root: &Path) {
        for (path, content) in &self.0 {
            assert!(fs::read(root.join(path)).ok() == *content, "the trace does not explain {path:?}");
            for entry in fs::read_dir(root.join(path)).into_iter().flatten().flatten() {
                assert!(self.0.contains_key(&path.join(entry.file_name())), "the trace does not explain {entry:?}");
            }
        }
    }
}

fn name(path: &Path) -> OsString {
    path.file_name().expect("it is not the root").to_owned()
}

/// Like `Vec::resize`, which goes byte by byte in a debug build.
fn set_length(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.extend_from_slice(&vec![0; length - bytes.len()]);
}
