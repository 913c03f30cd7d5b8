//! A group of a cluster that was created before 0.3.0, which holds only the shard of its own number.
//!
//! Its entries are bare commands, and its snapshots those of a single machine. 0.4.0 also reads the live form in such a
//! group, so nothing is translated back.

use std::borrow::Cow;

use bytes::Bytes;
use tollgate_limiter::ShardId;
use tollgate_peers::groups::ShardState;
use tollgate_raft::codec::{DecodeError, VERSION, decode, decode_state};
use tollgate_raft::{Item, Operation, encode_entry, first_snapshot};

use crate::translated::Translation;

pub(crate) struct OwnGroup(pub(crate) ShardId);

/// The live form begins with a tag instead of the encoding.
fn is_bare(stored: &[u8]) -> bool {
    stored.first() == Some(&VERSION)
}

impl Translation for OwnGroup {
    fn read_command(&self, stored: &Bytes) -> Result<Option<Bytes>, DecodeError> {
        if !is_bare(stored) {
            return Ok(Some(stored.clone()));
        }
        let item = Item::<ShardState> { shard: self.0, moves: 0, operation: Operation::SoleCommand(decode(stored)?) };
        Ok(Some(encode_entry(&item).into()))
    }

    fn read_snapshot<'a>(&self, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, DecodeError> {
        if !is_bare(stored) {
            return Ok(stored.into());
        }
        let (machine, position): (ShardState, _) = decode_state(stored)?;
        Ok(Vec::from(first_snapshot(&position, [(self.0, machine)].into())).into())
    }
}
