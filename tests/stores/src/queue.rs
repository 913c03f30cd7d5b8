//! A FIFO message queue on top of the store under test.

use std::path::Path;
use std::sync::LazyLock;

use crate::store::{self, Change, Result, Store};

/// Bytes of a message, on average. Sizes vary, so that no store gains by how they fit its pages.
const MESSAGE_BYTES: u64 = 4000;

/// Messages that one entry of the Raft log brings: 384 KB.
const MESSAGES_AN_ENTRY: u64 = 96;

/// Records that retention deletes in one transaction.
const DELETED_AT_ONCE: u64 = 200;

/// Messages between two syncs: 64 MiB.
const MESSAGES_A_PART: u64 = 175 * MESSAGES_AN_ENTRY;

const PARTS_A_BATCH: u64 = 3;

/// Messages of a large batch: 200 MB.
pub(crate) const MESSAGES_A_BATCH: u64 = PARTS_A_BATCH * MESSAGES_A_PART;

/// The record that says which messages there are. Every transaction writes it, as an apply does with its log index.
const BOUNDS: &str = "bounds";

/// A store that holds the messages from `first` up to `next`, which is not among them.
pub(crate) struct Queue {
    pub(crate) store: Box<dyn Store>,
    pub(crate) first: u64,
    pub(crate) next: u64,
}

impl Queue {
    pub(crate) fn open(store: &str, folder: &Path) -> Result<Self> {
        let store = store::open(store, folder)?;
        let (first, next) = match store.get(BOUNDS)? {
            Some(bounds) => parse_bounds(std::str::from_utf8(&bounds)?)?,
            None => (0, 0),
        };
        Ok(Self { store, first, next })
    }

    pub(crate) fn bounds(&self) -> String {
        format!("{} {}", self.first, self.next)
    }

    /// Size of all messages that are there.
    pub(crate) fn gigabytes(&self) -> f64 {
        ((self.next - self.first) * MESSAGE_BYTES) as f64 / 1e9
    }

    /// Adds one entry's messages.
    pub(crate) fn insert_entry(&mut self) -> Result<()> {
        let added = self.next..self.next + MESSAGES_AN_ENTRY;
        self.next = added.end;
        self.apply(added.map(|number| Change::Put(key(number), value(number).to_vec())).collect())
    }

    /// Adds 64 MiB of messages and makes them durable.
    pub(crate) fn insert_part(&mut self) -> Result<()> {
        for _ in 0..MESSAGES_A_PART / MESSAGES_AN_ENTRY {
            self.insert_entry()?;
        }
        self.store.sync()
    }

    /// Deletes the oldest 64 MiB of messages.
    pub(crate) fn delete_part(&mut self) -> Result<()> {
        let end = self.next.min(self.first + MESSAGES_A_PART);
        while self.first < end {
            let deleted = self.first..end.min(self.first + DELETED_AT_ONCE);
            self.first = deleted.end;
            self.apply(deleted.map(|number| Change::Delete(key(number))).collect())?;
        }
        self.store.sync()
    }

    pub(crate) fn insert_batch(&mut self) -> Result<()> {
        (0..PARTS_A_BATCH).try_for_each(|_| self.insert_part())
    }

    pub(crate) fn delete_batch(&mut self) -> Result<()> {
        (0..PARTS_A_BATCH).try_for_each(|_| self.delete_part())
    }

    fn apply(&self, mut changes: Vec<Change>) -> Result<()> {
        changes.push(Change::Put(BOUNDS.to_owned(), self.bounds().into_bytes()));
        self.store.apply(changes)
    }

    /// Integrity of a message: present and unchanged within the bounds, absent beyond them.
    pub(crate) fn is_right(&self, number: u64) -> Result<bool> {
        let expected = (self.first..self.next).contains(&number).then(|| value(number));
        Ok(self.store.get(&key(number))?.as_deref() == expected)
    }

    /// Atomicity of transactions: each is present as a whole or not at all. No more than a part is unsynced at either end.
    pub(crate) fn is_whole(&self) -> Result<bool> {
        for end in [self.first, self.next] {
            for number in end.saturating_sub(MESSAGES_A_PART)..end + MESSAGES_A_PART {
                if !self.is_right(number)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

pub(crate) fn parse_bounds(bounds: &str) -> Result<(u64, u64)> {
    let (first, next) = bounds.split_once(' ').ok_or("no bounds")?;
    Ok((first.parse()?, next.parse()?))
}

/// 29 bytes, in the order of the numbers.
fn key(number: u64) -> String {
    format!("messages/{:08}/{:011}", number / MESSAGES_A_BATCH, number % MESSAGES_A_BATCH)
}

/// Bytes that cannot be compressed, the same in every run.
fn value(number: u64) -> &'static [u8] {
    static RANDOM_BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut bytes = vec![0; 4 << 20];
        fastrand::Rng::with_seed(0).fill(&mut bytes);
        bytes
    });

    let mut random = fastrand::Rng::with_seed(number);
    let length = random.usize(MESSAGE_BYTES as usize / 2..MESSAGE_BYTES as usize * 3 / 2);
    let start = random.usize(..RANDOM_BYTES.len() - length);
    &RANDOM_BYTES[start..start + length]
}
