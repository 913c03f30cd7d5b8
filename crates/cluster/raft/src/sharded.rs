//! The in-memory state of a group that replicates several shards, each a machine under its own lock.
//!
//! An entry carries one [`Item`] for each shard that has something to commit, so the shards share the cost of a commit.
//!
//! # Invariants
//!
//! - A command changes a shard only while the shard is open, and only if it names the shard's count of moves.
//! - A shard skips the entries that its snapshot already includes, so each takes effect once.
//! - The shard table is locked before any machine.

mod entry;
mod export;
mod proposer;
mod residence;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::RwLock;
use tokio::sync::watch;
use tollgate_storage::Progress;

pub use self::entry::{Item, Operation, Outcome, Piece, encode_entry};
pub use self::export::Export;
pub use self::proposer::{Proposer, Supplier};
use self::residence::Resident;
pub use self::residence::{Residence, Stage};
use self::snapshot::SavedShard;
use crate::arrivals::{Arrival, Arrivals};
use crate::codec::{encode, encode_into, encode_state, fingerprint};
use crate::group_state::{GroupState, Install, ReplicatedState};
use crate::machine::ShardMachine;
use crate::machine_cell::MachineCell;
use crate::position::Position;
use crate::type_config::{EntryContent, LogId, Payload, SnapshotMeta, StoredMembership};

/// A shard whose whole machine is in a group.
pub struct HostedShard<M: ShardMachine> {
    /// The shard.
    pub shard: u32,
    /// Its residence when this value was made.
    pub residence: Residence,
    /// Its machine, which becomes empty if the shard leaves.
    pub state: Arc<MachineCell<M>>,
}

/// The replicated state of a group of shards.
pub struct Sharded<M: ShardMachine> {
    /// Locked before any machine, and for as long as an entry is applied. Decisions lock only their machines.
    table: RwLock<ShardTable<M>>,
    arrivals: Arc<Arrivals<M::Reading>>,
    /// Incremented whenever the state changes.
    changes: watch::Sender<u64>,
    /// Notified whenever the stage of a shard may have changed.
    moves: watch::Sender<()>,
}

struct ShardTable<M: ShardMachine> {
    position: Position,
    /// Every shard that was ever here. One that has left keeps its count of moves.
    shards: BTreeMap<u32, Resident<M>>,
}

impl<M: ShardMachine> ShardTable<M> {
    fn resident(&mut self, shard: u32) -> &mut Resident<M> {
        self.shards.entry(shard).or_insert_with(|| Resident::new(Residence::default()))
    }

    fn apply_items(
        &mut self,
        index: u64,
        items: Vec<Item<M>>,
        arrival: Option<Arrival<M::Reading>>,
    ) -> Vec<Outcome<M>> {
        let apply = |Item { shard, moves, operation }| {
            let resident = self.resident(shard);
            if index < resident.restored_until {
                return Outcome::Resides(resident.residence);
            }
            resident.apply(moves, operation, arrival)
        };
        items.into_iter().map(apply).collect()
    }
}

impl<M: ShardMachine> Sharded<M> {
    /// Creates the state before the group's first entry. All replicas must agree on the `first` shards.
    pub(crate) fn new(first: &[u32], arrivals: Arc<Arrivals<M::Reading>>) -> Self {
        let shards = first.iter().map(|shard| (*shard, Resident::new(Residence::FIRST))).collect();
        let table = RwLock::new(ShardTable { position: Position::default(), shards });
        Self { table, arrivals, changes: watch::Sender::new(0), moves: watch::Sender::new(()) }
    }

    /// Returns whether the group has no shard, not even part of one.
    pub fn is_empty(&self) -> bool {
        self.table.read().shards.values().all(|resident| resident.residence.stage == Stage::Away)
    }

    /// Returns a shard if its whole machine is here.
    pub fn shard(&self, shard: u32) -> Option<HostedShard<M>> {
        hosted(shard, self.table.read().shards.get(&shard)?)
    }

    /// Returns the shards whose whole machines are here.
    pub fn shards(&self) -> Vec<HostedShard<M>> {
        self.table.read().shards.iter().filter_map(|(shard, resident)| hosted(*shard, resident)).collect()
    }

    /// Subscribes to the moves of shards into and out of this group.
    pub fn moves(&self) -> watch::Receiver<()> {
        self.moves.subscribe()
    }

    /// Encodes a shard's machine if it is sealed after this many `moves`.
    pub fn export(&self, shard: u32, moves: u32) -> Option<Export> {
        let table = self.table.read();
        let Resident { residence, cell, .. } = table.shards.get(&shard)?;
        let is_sealed = residence.moves == moves && matches!(residence.stage, Stage::Sealed { .. });
        let machine = is_sealed.then(|| cell.read(M::clone))?;
        drop(table);
        Some(Export::new(encode_state(&machine, machine.encoded_bytes(), &mut |_| ())))
    }

    /// Returns the applied log index and a hash of the state, if `is_wanted` accepts that index. Returns `None` while a
    /// restored shard is ahead of the log.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        let table = self.table.read();
        let is_consistent =
            table.shards.values().all(|resident| resident.restored_until <= table.position.next_index());
        let index =
            table.position.applied.map(|applied| applied.index).filter(|index| is_consistent && is_wanted(*index))?;
        let add = |bytes, (shard, Resident { residence, pieces, cell, .. }): (&u32, &Resident<M>)| {
            cell.read(|machine| encode_into(&(shard, residence, pieces, machine), bytes))
        };
        Some((index, fingerprint(&table.shards.iter().fold(encode(&table.position), add))))
    }

    /// Replaces the state. `arrival` is `None` for a snapshot from the disk.
    fn restore(&self, (position, shards): snapshot::Decoded<M>, arrival: Option<Arrival<M::Reading>>) {
        let mut table = self.table.write();
        debug_assert!(table.position.applied <= position.applied, "installed snapshot is older than the state");
        table.position = position;

        // A shard from an earlier snapshot may be ahead of this one.
        for (_, absent) in table.shards.extract_if(.., |shard, _| !shards.contains_key(shard)) {
            absent.cell.replace(M::default(), None);
        }
        for SavedShard { shard, until, residence, pieces, machine } in shards.into_values() {
            let resident = table.resident(shard);
            (resident.restored_until, resident.residence, resident.pieces) = (until, residence, pieces);
            resident.cell.replace(machine, arrival);
        }
    }
}

/// Encodes the snapshot of a group with these shards, none of which has ever moved.
pub fn first_snapshot<M: ShardMachine>(position: &Position, shards: BTreeMap<u32, M>) -> Bytes {
    let (until, size_hint) = (position.next_index(), shards.values().map(M::encoded_bytes).sum());
    let saved =
        |(shard, machine)| SavedShard { shard, until, residence: Residence::FIRST, pieces: Vec::new(), machine };
    snapshot::encode(position, shards.into_iter().map(saved), size_hint, &mut |_| ()).into()
}

fn hosted<M: ShardMachine>(shard: u32, Resident { residence, cell, .. }: &Resident<M>) -> Option<HostedShard<M>> {
    residence.is_here().then(|| HostedShard { shard, residence: *residence, state: Arc::clone(cell) })
}

impl<M: ShardMachine> GroupState for Sharded<M> {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let position = &self.table.read().position;
        (position.applied, position.membership.clone())
    }

    fn encoded_bytes(&self) -> usize {
        let bytes = |resident: &Resident<M>| {
            resident.cell.read(M::encoded_bytes) + resident.pieces.iter().map(Bytes::len).sum::<usize>()
        };
        self.table.read().shards.values().map(bytes).sum()
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

impl<M: ShardMachine> ReplicatedState for Sharded<M> {
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let arrival = self.arrivals.take(log_id.index);
        let items = if let EntryPayload::Normal(entry) = content { entry::items::<M>(&entry.0)? } else { Vec::new() };
        let is_move = items.iter().any(|item| item.operation.is_move());

        let mut table = self.table.write();
        table.position.advance(log_id, content);
        let outcomes = table.apply_items(log_id.index, items, arrival);
        drop(table);

        self.changes.send_modify(|count| *count += 1);
        if is_move {
            self.moves.send_replace(());
        }
        Ok(if is_wanted { Payload(encode(&outcomes).into()) } else { Payload::default() })
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let size_hint = self.encoded_bytes();
        let table = self.table.read();
        let position = table.position.clone();

        // A shard that first arrives after this point has all its entries in the rest of the log.
        let shards: Vec<u32> = table.shards.keys().copied().collect();
        drop(table);
        let copies = shards.into_iter().filter_map(|shard| {
            let table = self.table.read();
            Some(SavedShard::of(shard, table.shards.get(&shard)?, &table.position))
        });
        (position.snapshot_meta(), snapshot::encode(&position, copies, size_hint, progress).into())
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let decoded = snapshot::decode(snapshot)?;
        Ok(Box::new(move |source| {
            self.restore(decoded, self.arrivals.of_snapshot(source));
            self.changes.send_modify(|count| *count += 1);
            self.moves.send_replace(());
        }))
    }
}
