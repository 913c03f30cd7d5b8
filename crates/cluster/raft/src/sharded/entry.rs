//! The log entries of a [`Sharded`](super::Sharded) group.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::residence::Residence;
use crate::codec::{DecodeError, decode_next, encode_into};
use crate::machine::ShardMachine;

/// The first byte of an entry or snapshot of a shared log, where other data has its encoding version. A sequence of
/// encoded values follows. This is encoding extension 9.
pub(super) const SHARED_LOG_TAG: u8 = 0xff;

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

/// A change of one shard. All except the first are the steps of a move, and can be repeated.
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

/// Starts an entry with several items.
pub(super) fn begin() -> Vec<u8> {
    let mut entry = Vec::with_capacity(1_024);
    entry.push(SHARED_LOG_TAG);
    entry
}

pub(super) fn append<M: ShardMachine>(entry: Vec<u8>, item: &Item<M>) -> Vec<u8> {
    encode_into(item, entry)
}

/// Decodes the items of an entry. Returns `None` if the entry is a bare command.
pub(super) fn items<M: ShardMachine>(entry: &[u8]) -> Result<Option<Vec<Item<M>>>, DecodeError> {
    let Some(mut rest) = entry.strip_prefix(&[SHARED_LOG_TAG]) else { return Ok(None) };
    let next = || (!rest.is_empty()).then(|| decode_next(&mut rest));
    std::iter::from_fn(next).collect::<Result<_, _>>().map(Some)
}
