//! The snapshot of a group of shards: its position, followed by each shard.
//!
//! Shards are copied one at a time while the log advances, so no entry waits for more than one copy. Each shard records
//! how far it is, and skips the entries that it already has when the log is replayed from the snapshot's position.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_storage::Progress;

use super::entry::{begin, values};
use super::residence::{Residence, Resident};
use crate::codec::{DecodeError, decode_next, encode_into, encode_with};
use crate::machine::ShardMachine;
use crate::position::Position;

/// A copy of one shard.
#[derive(Deserialize, Serialize)]
pub(super) struct SavedShard<M> {
    pub(super) shard: u32,
    /// The index of the first entry that the copy lacks.
    pub(super) until: u64,
    pub(super) residence: Residence,
    pub(super) pieces: Vec<Bytes>,
    pub(super) machine: M,
}

impl<M: ShardMachine> SavedShard<M> {
    pub(super) fn of(shard: u32, resident: &Resident<M>, position: &Position) -> Self {
        let machine = resident.cell.read(M::clone);
        let until = position.next_index().max(resident.restored_until);
        Self { shard, until, residence: resident.residence, pieces: resident.pieces.clone(), machine }
    }
}

/// Encodes a snapshot of about `size_hint` bytes. Only one of the `shards` is in memory at a time.
pub(super) fn encode<M: ShardMachine>(
    position: &Position,
    shards: impl Iterator<Item = SavedShard<M>>,
    size_hint: usize,
    progress: Progress<'_>,
) -> Vec<u8> {
    shards.fold(encode_into(position, begin(size_hint)), |bytes, shard| encode_with(&shard, bytes, progress))
}

/// The content of a snapshot.
pub(super) type Decoded<M> = (Position, BTreeMap<u32, SavedShard<M>>);

pub(super) fn decode<M: ShardMachine>(snapshot: &[u8]) -> Result<Decoded<M>, DecodeError> {
    let mut rest = values(snapshot)?;
    let (position, mut shards) = (decode_next(&mut rest)?, BTreeMap::new());
    while !rest.is_empty() {
        let saved: SavedShard<M> = decode_next(&mut rest)?;
        shards.insert(saved.shard, saved);
    }
    Ok((position, shards))
}
