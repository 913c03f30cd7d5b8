//! One shard in one group, and the steps by which it moves to another.
//!
//! ```text
//! source   Open ─Seal─► Sealed ───────────────────────────Drop─► Away
//! target   Away ────────────────Import─► Arriving ─Import─► Open
//! ```
//!
//! # Invariants
//!
//! - A shard is open in at most one group. Only a sealed machine is exported, a seal is never lifted, and a group opens
//!   a shard only once for each count of moves.
//! - A late or repeated step changes nothing.
//! - An imported machine opens only if its bytes match the hash of the export.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::{Operation, Outcome, Piece};
use crate::arrivals::Arrival;
use crate::codec::{decode_state, fingerprint};
use crate::machine::ShardMachine;
use crate::machine_cell::MachineCell;
use crate::planted::Planted;

/// What a group knows of a shard.
///
/// A shard is open in at most one group. Only a sealed machine is exported, a seal is never lifted, and a group opens a
/// shard only once for each count of `moves`. Late or repeated steps of a move therefore change nothing.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Residence {
    /// How often the shard had moved when it last came to this group. It orders the stays in all groups.
    pub moves: u32,
    /// The stage of that stay.
    pub stage: Stage,
}

/// The stages of a shard's stay in a group.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Stage {
    /// The shard has left, or was never here.
    #[default]
    Away,
    /// The machine is being copied here.
    Arriving {
        /// The number of bytes so far.
        received: u64,
    },
    /// The machine accepts commands.
    Open,
    /// The machine is frozen until another group has opened it.
    Sealed {
        /// That group.
        to: u32,
    },
}

impl Residence {
    /// The residence of a shard in the group in which it was created.
    pub(super) const FIRST: Self = Self { moves: 0, stage: Stage::Open };

    /// Returns whether the group holds the shard's whole machine.
    pub fn is_here(self) -> bool {
        matches!(self.stage, Stage::Open | Stage::Sealed { .. })
    }

    /// Returns whether the group has opened the shard after this many moves or more, even if it has left since.
    pub fn has_opened(self, moves: u32) -> bool {
        self.moves > moves || self.moves == moves && !matches!(self.stage, Stage::Arriving { .. })
    }
}

/// A shard's replicated state in one group.
pub(super) struct Resident<M: ShardMachine> {
    pub(super) residence: Residence,
    /// The pieces of an arriving machine.
    pub(super) pieces: Vec<Bytes>,
    /// Empty unless the shard is here. It is never replaced, because readers keep it.
    pub(super) cell: Arc<MachineCell<M>>,
    /// The entries below this index were part of the snapshot from which the shard was restored.
    pub(super) restored_until: u64,
}

impl<M: ShardMachine> Resident<M> {
    pub(super) fn new(residence: Residence) -> Self {
        Self { residence, pieces: Vec::new(), cell: Arc::default(), restored_until: 0 }
    }

    fn is_open(&self, moves: u32) -> bool {
        self.residence == Residence { moves, stage: Stage::Open }
    }

    pub(super) fn apply(
        &mut self,
        moves: u32,
        operation: Operation<M>,
        arrival: Option<Arrival<M::Reading>>,
    ) -> Outcome<M> {
        let is_sealed = self.residence.moves == moves && matches!(self.residence.stage, Stage::Sealed { .. });
        match operation {
            Operation::Command(command) if self.is_open(moves) => {
                return Outcome::Applied(self.cell.change(arrival, |machine| machine.apply_shared(&command)));
            }
            Operation::SoleCommand(command) if self.is_open(moves) => {
                return Outcome::Applied(self.cell.change(arrival, |machine| machine.apply(&command)));
            }
            Operation::Seal { to } if self.is_open(moves) && self.cell.read(M::may_move) => {
                self.residence.stage = Stage::Sealed { to };
            }
            Operation::Import(piece) if !self.residence.has_opened(moves) => self.import(moves, piece, arrival),
            Operation::Import(piece) if Planted::ShardImportedTwice.is_made() => self.import(moves, piece, arrival),
            Operation::Drop if is_sealed => {
                self.residence.stage = Stage::Away;
                self.cell.replace(M::default(), None);
            }
            Operation::Command(_)
            | Operation::SoleCommand(_)
            | Operation::Seal { .. }
            | Operation::Import(_)
            | Operation::Drop => {}
        }
        Outcome::Resides(self.residence)
    }

    fn import(&mut self, moves: u32, piece: Piece<M::Departure>, arrival: Option<Arrival<M::Reading>>) {
        let received = match self.residence.stage {
            Stage::Arriving { received } if self.residence.moves == moves => received,
            // The shard has been open elsewhere since its last stay, so a sealed machine is no longer needed.
            Stage::Away | Stage::Arriving { .. } | Stage::Open | Stage::Sealed { .. } => self.start_import(moves),
        };
        if piece.offset != received {
            return;
        }

        self.residence.stage = Stage::Arriving { received: received + piece.bytes.len() as u64 };
        self.pieces.push(piece.bytes);
        let Some((hash, departure)) = piece.end else { return };
        let encoded = std::mem::take(&mut self.pieces).concat();
        match (fingerprint(&encoded) == hash).then(|| decode_state::<M>(&encoded)) {
            Some(Ok(mut machine)) => {
                machine.arrive(&departure);
                let machine = if Planted::ShardArrivesEmpty.is_made() { M::default() } else { machine };
                self.cell.replace(machine, arrival);
                self.residence.stage = Stage::Open;
            }
            // The pieces do not belong together. The source sends them again.
            Some(Err(_)) | None => drop(self.start_import(moves)),
        }
    }

    /// Discards everything, and returns the number of bytes received.
    fn start_import(&mut self, moves: u32) -> u64 {
        self.residence = Residence { moves, stage: Stage::Arriving { received: 0 } };
        self.pieces.clear();
        self.cell.replace(M::default(), None);
        0
    }
}
