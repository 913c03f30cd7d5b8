//! The in-memory state of a group that replicates several shards, each a machine under its own lock.
//!
//! An entry carries one [`Item`] for each shard that has something to commit, so the shards share the cost of a commit.
//!
//! A group that older releases can read holds exactly one shard. Its entries are bare commands, and its snapshots are
//! those of a single machine. The first entry with items permanently converts the log to the *shared* format.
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

pub use self::entry::{Item, Operation, Outcome, Piece};
pub use self::export::Export;
pub use self::proposer::Proposer;
use self::residence::Resident;
pub use self::residence::{Residence, Stage};
use self::snapshot::SavedShard;
use crate::arrivals::{Arrival, Arrivals};
use crate::codec::{DecodeError, decode, encode, encode_into, encode_state, fingerprint};
use crate::encoding_3::{self, NewOldState};
use crate::group_state::{GroupState, Install, ReplicatedState};
use crate::machine::ShardMachine;
use crate::machine_cell::{Content, MachineCell};
use crate::position::Position;
use crate::type_config::{EntryContent, LogId, Payload, SnapshotMeta, StoredMembership};

/// The shards of a group before its first entry. All replicas must agree on them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum FirstShards {
    /// One shard, in a log that older releases can read.
    Own(u32),
    /// Any number of shards, in a shared log.
    Shared(Vec<u32>),
}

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
    /// The shard of bare commands.
    own_shard: Option<u32>,
    arrivals: Arc<Arrivals<M::Reading>>,
    /// Incremented whenever the state changes.
    changes: watch::Sender<u64>,
    /// Notified whenever the stage of a shard may have changed.
    moves: watch::Sender<()>,
    /// `None` if the group has no data in encoding 3.
    old_state: Option<NewOldState>,
}

struct ShardTable<M: ShardMachine> {
    position: Position,
    is_shared: bool,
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
    ) -> Result<Vec<Outcome<M>>, DecodeError> {
        if !std::mem::replace(&mut self.is_shared, true) {
            self.shards.values().try_for_each(|resident| resident.cell.write().finish_replay())?;
        }
        let apply = |Item { shard, moves, operation }| {
            let resident = self.resident(shard);
            if index < resident.restored_until {
                return Outcome::Resides(resident.residence);
            }
            resident.apply(moves, operation, arrival)
        };
        Ok(items.into_iter().map(apply).collect())
    }
}

impl<M: ShardMachine> Sharded<M> {
    /// Restores the state from a snapshot, or creates it with its first shards.
    pub(crate) fn open(
        first: &FirstShards,
        snapshot: Option<&[u8]>,
        arrivals: Arc<Arrivals<M::Reading>>,
        old_state: Option<NewOldState>,
    ) -> io::Result<Self> {
        let (own_shard, shards) = match first {
            FirstShards::Own(shard) => (Some(*shard), std::slice::from_ref(shard)),
            FirstShards::Shared(shards) => (None, &shards[..]),
        };
        let shards = shards.iter().map(|shard| (*shard, Resident::new(Residence::FIRST))).collect();
        let table = RwLock::new(ShardTable { position: Position::default(), is_shared: own_shard.is_none(), shards });
        let (changes, moves) = (watch::Sender::new(0), watch::Sender::new(()));
        let state = Self { table, own_shard, arrivals, changes, moves, old_state };
        if let Some(snapshot) = snapshot {
            state.restore(state.decode_snapshot(snapshot)?, None);
        }
        Ok(state)
    }

    /// Eagerly converts a state replayed in encoding 3, so that the first reader does not have to.
    pub(crate) fn refresh(&self) -> io::Result<()> {
        Ok(self.table.read().shards.values().try_for_each(|resident| resident.cell.write().refresh())?)
    }

    /// Returns whether the log has entries that only releases with encoding extension 9 can read.
    pub fn is_shared(&self) -> bool {
        self.table.read().is_shared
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

    /// Applies an entry that is a bare command.
    fn apply_bare(
        &self,
        table: &mut ShardTable<M>,
        index: u64,
        command: &[u8],
        arrival: Option<Arrival<M::Reading>>,
    ) -> io::Result<Vec<Outcome<M>>> {
        let resident = table.resident(self.own_shard.ok_or_else(unexpected_single_shard)?);
        if !resident.is_open(0) || index < resident.restored_until {
            return Ok(vec![Outcome::Resides(resident.residence)]);
        }
        if let Some(old_state) = self.old_state.filter(|_| encoding_3::is_old(command)) {
            let mut content = resident.cell.write();
            content.record_arrival(arrival);
            content.replay(command, old_state)?;
            return Ok(Vec::new());
        }

        // Decode before taking the lock, which blocks readers.
        let command = decode(command)?;
        let mut content = resident.cell.write();
        content.record_arrival(arrival);
        content.finish_replay()?;
        Ok(vec![Outcome::Applied(content.machine.apply(&command))])
    }

    fn decode_snapshot(&self, snapshot: &[u8]) -> io::Result<DecodedSnapshot<M>> {
        if let Some((position, shards)) = snapshot::decode(snapshot)? {
            return Ok(DecodedSnapshot::Shared(position, shards));
        }
        let (content, position) = Content::decode(snapshot, self.old_state)?;
        Ok(DecodedSnapshot::Own(position, self.own_shard.ok_or_else(unexpected_single_shard)?, content))
    }

    /// Replaces the state. `arrival` is `None` for a snapshot from the disk.
    fn restore(&self, decoded: DecodedSnapshot<M>, arrival: Option<Arrival<M::Reading>>) {
        let mut table = self.table.write();
        let (position, is_shared, shards) = match decoded {
            DecodedSnapshot::Own(position, shard, content) => {
                (position, false, BTreeMap::from([(shard, (0, Residence::FIRST, Vec::new(), content))]))
            }
            DecodedSnapshot::Shared(position, shards) => {
                let content = |SavedShard { shard, until, residence, pieces, machine }| {
                    (shard, (until, residence, pieces, Content::of(machine)))
                };
                (position, true, shards.into_values().map(content).collect())
            }
        };
        debug_assert!(table.position.applied <= position.applied, "installed snapshot is older than the state");
        (table.position, table.is_shared) = (position, is_shared);

        // A shard from an earlier snapshot may be ahead of this one.
        for (_, absent) in table.shards.extract_if(.., |shard, _| !shards.contains_key(shard)) {
            absent.cell.replace(Content::default(), None);
        }
        for (shard, (until, residence, pieces, content)) in shards {
            let resident = table.resident(shard);
            (resident.restored_until, resident.residence, resident.pieces) = (until, residence, pieces);
            resident.cell.replace(content, arrival);
        }
    }
}

/// Encodes the snapshot of a new group that begins with these shards.
pub(crate) fn first_snapshot<M: ShardMachine>(position: &Position, shards: BTreeMap<u32, M>) -> Bytes {
    let (until, size_hint) = (position.next_index(), shards.values().map(M::encoded_bytes).sum());
    let saved =
        |(shard, machine)| SavedShard { shard, until, residence: Residence::FIRST, pieces: Vec::new(), machine };
    snapshot::encode(position, shards.into_iter().map(saved), size_hint, &mut |_| ()).into()
}

/// A decoded snapshot.
enum DecodedSnapshot<M: ShardMachine> {
    Own(Position, u32, Content<M>),
    Shared(Position, BTreeMap<u32, SavedShard<M>>),
}

fn hosted<M: ShardMachine>(shard: u32, Resident { residence, cell, .. }: &Resident<M>) -> Option<HostedShard<M>> {
    residence.is_here().then(|| HostedShard { shard, residence: *residence, state: Arc::clone(cell) })
}

fn unexpected_single_shard() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "data of a single shard in a group that was created for several")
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

    fn has_unsaved_conversion(&self) -> bool {
        self.table.read().shards.values().any(|resident| resident.cell.has_unsaved_conversion())
    }
}

impl<M: ShardMachine> ReplicatedState for Sharded<M> {
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let arrival = self.arrivals.take(log_id.index);
        let command = if let EntryPayload::Normal(command) = content { Some(&command.0) } else { None };
        let items = command.map(|command| entry::items::<M>(command)).transpose()?.flatten();
        let is_move = items.iter().flatten().any(|item| !matches!(item.operation, Operation::Command(_)));

        let mut table = self.table.write();
        table.position.advance(log_id, content);
        let outcomes = match (items, command) {
            (Some(items), _) => table.apply_items(log_id.index, items, arrival)?,
            (None, Some(command)) => self.apply_bare(&mut table, log_id.index, command, arrival)?,
            (None, None) => Vec::new(),
        };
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
        if let Some(own_shard) = table.shards.values().next().filter(|_| !table.is_shared) {
            let copy = own_shard.cell.copy();
            drop(table);
            return (position.snapshot_meta(), copy.into_snapshot(&position, progress));
        }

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
        let decoded = self.decode_snapshot(snapshot)?;
        Ok(Box::new(move || {
            self.restore(decoded, Some(self.arrivals.now(false)));
            self.changes.send_modify(|count| *count += 1);
            self.moves.send_replace(());
        }))
    }
}
