//! Creates groups that begin with a state instead of an empty log.
//!
//! Such a group looks like one with a single member whose whole log was compacted. Replicas that join it later therefore
//! receive the state as a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::{BasicNode, Membership};
use tollgate_storage::{GroupId, LogBatch, MetadataKey, RecordStorage, Snapshot, Storage};

use crate::codec::encode;
use crate::machine::{Machine, ShardMachine};
use crate::position::Position;
use crate::type_config::{LogId, NodeId, StoredMembership, Vote, leadership};
use crate::{sharded, stored};

/// The term in which every seeded group was compacted.
const TERM: u64 = 1;

/// Writes groups into the empty storage of their only member.
pub struct Seed<'a> {
    /// The storage.
    pub storage: &'a dyn Storage,
    /// The member.
    pub node: NodeId,
}

impl Seed<'_> {
    /// Creates a group with one machine. `adapt` stands for the group's adapter, and returns the snapshot to store.
    ///
    /// # Errors
    /// Fails if the storage does.
    pub async fn machine<M: Machine>(&self, group: GroupId, machine: M, adapt: fn(&[u8]) -> Bytes) -> io::Result<()> {
        let position = self.position(1)?;
        self.save(group, &position, adapt(&encode(&(machine, &position)))).await
    }

    /// Creates a group of shards.
    ///
    /// # Errors
    /// Fails if the storage does.
    pub async fn shards<M: ShardMachine>(&self, group: GroupId, shards: BTreeMap<u32, M>) -> io::Result<()> {
        let position = self.position(1)?;
        self.save(group, &position, sharded::first_snapshot(&position, shards)).await
    }

    /// Creates a group from its `records`, which may be another group's. The new log continues the indexes of the old one,
    /// because a stored machine orders its records by them.
    ///
    /// # Errors
    /// Fails if the storage does.
    pub async fn records(&self, group: GroupId, records: &dyn RecordStorage) -> io::Result<()> {
        let position = self.position(stored::applied_index(records)? + 1)?;
        stored::replace_position(records, &position).await?;
        self.compact(group, &position).await
    }

    fn position(&self, index: u64) -> io::Result<Position> {
        let applied = Some(LogId::new(leadership(TERM, self.node), index));
        let (voters, nodes) = (BTreeSet::from([self.node]), BTreeMap::from([(self.node, BasicNode::default())]));
        let membership = Membership::new(vec![voters], nodes).map_err(io::Error::other)?;
        Ok(Position { applied, membership: StoredMembership::new(applied, membership) })
    }

    async fn save(&self, group: GroupId, position: &Position, data: Bytes) -> io::Result<()> {
        let snapshot = Snapshot { meta: encode(&position.snapshot_meta()), data };
        self.storage.save_snapshot(group, snapshot).await.map_err(io::Error::other)?;
        self.compact(group, position).await
    }

    async fn compact(&self, group: GroupId, position: &Position) -> io::Result<()> {
        let mut batch = LogBatch::new();
        batch.put_metadata(group, MetadataKey::Vote, encode(&Vote::new(TERM, self.node)));
        if let Some(last) = position.applied {
            batch.put_metadata(group, MetadataKey::Purged, encode(&last)).purge_to(group, last.index);
        }
        self.storage.write_synced(batch).await.map_err(io::Error::other)
    }
}
