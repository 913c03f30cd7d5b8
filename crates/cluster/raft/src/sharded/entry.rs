//! The log entries of a [`Sharded`](super::Sharded) group.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::residence::Residence;
use crate::codec::{DecodeError, decode_next, encode_into};
use crate::machine::ShardMachine;

/// The first byte of an entry or snapshot of a group of shards, where other data has its encoding version. A sequence of
/// encoded values follows.
const SEQUENCE_TAG: u8 = 0xff;

/// One shard's part of an entry.
#[derive(Debug, Deserialize, Serialize)]
#[serde(bound = "")]
pub struct Item<M: ShardMachine> {
    /// The shard.
    pub shard: u32,
    /// The shard's [`Residence::moves`] in this group. An item from an earlier stay has no effect.
    pub moves: u32,
    /// What happens to the shard.
    pub operation: Operation<M>,
}

/// A change of one shard. The steps of a move can be repeated.
#[derive(Debug, Deserialize, Serialize)]
#[serde(bound = "")]
pub enum Operation<M: ShardMachine> {
    /// Changes the shard's machine.
    Command(M::Command),
    /// In the source group: makes the machine permanently read-only, and records the target group.
    Seal {
        /// The target group.
        to: u32,
    },
    /// In the target group: adds a piece of the encoded machine.
    Import(Piece<M::Departure>),
    /// In the source group, once the target has opened the shard: frees the machine.
    Drop,
    /// A command that had an entry to itself, and is therefore applied by [`Machine::apply`](crate::Machine::apply).
    /// Nothing proposes it: an [`Adapter`](crate::group_state::Adapter) makes it from such an entry.
    SoleCommand(M::Command),
}

impl<M: ShardMachine> Operation<M> {
    pub(super) fn is_move(&self) -> bool {
        !matches!(self, Self::Command(_) | Self::SoleCommand(_))
    }
}

/// Consecutive bytes of an encoded machine.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Piece<D> {
    /// The position of the bytes in the encoding.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
    /// In the last piece, which opens the shard: a hash of the whole encoding, and the time of the departure.
    pub end: Option<(u128, D)>,
}

/// The result of an [`Item`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(bound = "")]
pub enum Outcome<M: ShardMachine> {
    /// The command was applied.
    Applied(M::Applied),
    /// The shard's residence after a step of a move, or the reason why a command was ignored.
    Resides(Residence),
}

/// Starts an entry or a snapshot of about `size_hint` bytes.
pub(super) fn begin(size_hint: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size_hint);
    bytes.push(SEQUENCE_TAG);
    bytes
}

/// Returns the values that follow [`begin`].
pub(super) fn values(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes {
        [SEQUENCE_TAG, values @ ..] => Ok(values),
        [found, ..] => Err(DecodeError::Version { found: *found }),
        [] => Err(DecodeError::Empty),
    }
}

pub(super) fn append<M: ShardMachine>(entry: Vec<u8>, item: &Item<M>) -> Vec<u8> {
    encode_into(item, entry)
}

/// Encodes an entry with one item. Further ones can be appended.
pub fn encode_entry<M: ShardMachine>(item: &Item<M>) -> Vec<u8> {
    append(begin(1_024), item)
}

/// Decodes the items of an entry.
pub(super) fn items<M: ShardMachine>(entry: &[u8]) -> Result<Vec<Item<M>>, DecodeError> {
    let mut rest = values(entry)?;
    std::iter::from_fn(|| (!rest.is_empty()).then(|| decode_next(&mut rest))).collect()
}
