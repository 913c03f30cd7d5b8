//! Commands: the changes of a shard's state, as they stand in its log.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::permits::Permit;
use crate::refunds::Moved;
use crate::window::{Slice, SliceGrant};
use crate::{Algorithm, BucketId, Key, LimitId, PermitId, SettlementId, SettlementRecord, ShardTime, Stamp};

/// A change of a shard's state, as it stands in the log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Command {
    /// Proposed by a new leader before anything else. What earlier leaders could have spent counts as spent from here on.
    TakeOver {
        /// When it was proposed.
        stamp: Stamp,
        /// The node that takes over. One that takes over from itself knows that nobody spends by its earlier leadership any more.
        node: u64,
    },
    /// Rights for the leader to spend, and whatever else is due: everything in one entry.
    Grant {
        /// The leadership that asks; another one's grants are void.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The grants.
        grants: Grants,
    },
    /// The limits as the shard is to count them from here on. Made by [`crate::Leader::reshape`].
    ///
    /// An older leader that is cut off meanwhile still has what it was granted under the old limits. Whoever changes them must see to
    /// it that it does not spend that any more, as the leases of `tollgate-node` do.
    Reshape {
        /// The leadership that asks; another one's is void.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// Version of the cluster's limits that these shapes are of.
        version: u64,
        /// Every limit; one that is missing is gone, with its buckets.
        shapes: Vec<LimitSpec>,
        /// Ceilings, by the new shapes, of the buckets that have spent beyond the horizon when counted by them: without one,
        /// the next leader would not know.
        ceilings: Vec<(BucketId, ShardTime)>,
    },
    /// The end of a leadership that has stopped spending and has granted exactly what it spent: nothing is lost.
    HandOver {
        /// The leadership that ends.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
    },
    /// A [`Command::Reshape`] that names only what changes. Made by [`crate::Leader::amend`].
    ///
    /// An extension of the encoding: it is proposed only while all nodes read it.
    Amend {
        /// The leadership that asks; another one's is void.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// Version of the cluster's limits that the shard counts by afterwards.
        version: u64,
        /// Limits that are new or changed.
        shapes: Vec<LimitSpec>,
        /// Limits that are gone, with their buckets.
        removed: Vec<LimitId>,
        /// As in [`Command::Reshape`].
        ceilings: Vec<(BucketId, ShardTime)>,
    },
}

impl fmt::Display for Command {
    /// The command in words, for people who follow a shard: `grants: horizon 2s ahead 3 ceilings`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOver { node, .. } => write!(formatter, "takeover by node {node}"),
            Self::Reshape { version, shapes, ceilings, .. } => {
                write!(formatter, "{} limits of version {version}, {} ceilings", shapes.len(), ceilings.len())
            }
            Self::Amend { version, shapes, removed, .. } => {
                write!(formatter, "{} limits changed and {} removed in version {version}", shapes.len(), removed.len())
            }
            Self::HandOver { .. } => formatter.write_str("handover"),
            Self::Grant { stamp, grants, .. } => {
                // Only what there is of each kind.
                formatter.write_str("grants:")?;
                if let Some(horizon) = grants.horizon {
                    let ahead = Duration::from_nanos(horizon.since(stamp.at).max(0).unsigned_abs());
                    write!(formatter, " horizon {ahead:?} ahead")?;
                }

                let counted = [
                    ("inline limits", grants.inline_limits.len()),
                    ("ceilings", grants.ceilings.len()),
                    ("slices", grants.slices.len()),
                    ("permits", grants.permits.len()),
                    ("permits released", grants.released.len()),
                    ("settlements", grants.settled.len()),
                    ("resets", grants.reset.len()),
                    ("refunds handed over", grants.handed.refunds.len()),
                    ("resets handed over", grants.handed.resets.len()),
                ];

                let mut counted = counted.iter().filter(|(_, count)| *count > 0);
                counted.try_for_each(|(what, count)| write!(formatter, " {count} {what}"))
            }
        }
    }
}

/// Algorithm of a limit, and nothing of whom it concerns.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct LimitSpec {
    /// The limit.
    pub id: LimitId,
    /// Its algorithm.
    pub algorithm: Algorithm,
    /// Of a window: the slice that holds the change, as the leader's time zone database has it. Replicas do not look it up, because
    /// their databases may differ.
    pub(crate) home: Option<Slice>,
}

impl LimitSpec {
    /// The shape of the limit `id`.
    pub fn new(id: LimitId, algorithm: Algorithm) -> Self {
        Self { id, algorithm, home: None }
    }
}

/// Grants that a leader asks of its group in one entry. Figures are absolute, so applying an entry needs no earlier figure.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Grants {
    /// Up to when every bucket of a paced limit may be spent.
    pub(crate) horizon: Option<ShardTime>,
    /// Inline limits: new ones with their algorithms, and those that are removed if they still have no buckets.
    pub(crate) inline_limits: BTreeMap<LimitId, Option<Algorithm>>,
    /// Up to when single buckets may be spent, beyond the horizon.
    pub(crate) ceilings: Vec<(BucketId, ShardTime)>,
    /// Number of units that may be spent in slices of windows.
    pub(crate) slices: Vec<(BucketId, SliceGrant)>,
    /// Permits to give.
    pub(crate) permits: Vec<(BucketId, Permit)>,
    /// Permits that are back.
    pub(crate) released: Vec<(BucketId, PermitId)>,
    /// Settlements that are done, each with the instant from which on it need not be remembered.
    pub(crate) settled: Vec<(SettlementId, SettlementRecord)>,
    /// Buckets whose grants are forgotten: an operator has reset them.
    pub(crate) reset: Vec<BucketId>,
    /// Refunds and resets for the next leader, in a handover: all of them, or a part.
    pub(crate) handed: Handed,
    /// About how many buckets of all limits to look at, beside what every entry does, because there is no room for new ones.
    pub(crate) sweep: u32,
}

/// Refunds and resets that a successor needs to honour the receipts of a handed-over leadership.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Handed {
    /// Refunds, each with its limit, the generation that it is of, and its bucket.
    pub(crate) refunds: Vec<Refund>,
    /// Buckets that were reset.
    pub(crate) resets: Vec<(BucketId, Reset)>,
    /// Nothing that was taken up to here comes back to any bucket; `None` where all resets are told apart.
    pub(crate) void_until: Option<ShardTime>,
}

/// A bucket that was reset: nothing that was taken before comes back.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Reset {
    pub(crate) at: ShardTime,
    /// End of the window in which units taken before the reset could still count.
    pub(crate) until: ShardTime,
}

/// A bucket's refunds, with its limit and the generation that they are of.
type Refund = (LimitId, u32, Key, Moved);

/// About how many bytes of refunds and resets go in one entry: much less than the largest frame between nodes holds.
const HANDED_PART_BYTES: usize = 1 << 20;

impl Handed {
    pub(super) fn is_empty(&self) -> bool {
        self.refunds.is_empty() && self.resets.is_empty() && self.void_until.is_none()
    }

    /// The bytes of a bucket's refunds in an entry.
    pub(crate) fn bytes_of((_, _, _, moved): &Refund) -> usize {
        size_of::<LimitId>() + size_of::<u32>() + size_of::<Key>() + moved.bytes()
    }

    /// The same in parts of at most `most` records and about a megabyte each, which the state puts together again; none when it is empty.
    pub(crate) fn parts(self, most: usize) -> Vec<Self> {
        debug_assert!(most > 0, "a part has room for a record");
        let mut parts = Vec::new();
        let mut part = Self { void_until: self.void_until, ..Self::default() };
        let (mut records, mut bytes) = (0, 0);
        let mut room_for = |parts: &mut Vec<Self>, part: &mut Self, added: usize| {
            if records >= most || bytes + added > HANDED_PART_BYTES {
                parts.push(std::mem::take(part));
                (records, bytes) = (0, 0);
            }

            (records, bytes) = (records + 1, bytes + added);
            debug_assert!(bytes <= HANDED_PART_BYTES, "one bucket's refunds take {bytes} bytes");
        };

        // A part is closed when the next record has no room in it.
        for refund in self.refunds {
            room_for(&mut parts, &mut part, Self::bytes_of(&refund));
            part.refunds.push(refund);
        }

        for reset in self.resets {
            room_for(&mut parts, &mut part, size_of_val(&reset));
            part.resets.push(reset);
        }

        parts.extend(Some(part).filter(|part| !part.is_empty()));
        parts
    }

    /// Adds a part.
    pub(super) fn append(&mut self, part: &Self) {
        self.refunds.extend_from_slice(&part.refunds);
        self.resets.extend_from_slice(&part.resets);
        self.void_until = self.void_until.max(part.void_until);
    }
}

impl Grants {
    /// True if all that they change is which reservations are settled.
    pub(crate) fn holds_only_settlements(&self) -> bool {
        let Self { horizon, inline_limits, ceilings, slices, permits, released, settled: _, reset, handed, sweep } =
            self;
        let grants_nothing = horizon.is_none()
            && inline_limits.is_empty()
            && ceilings.is_empty()
            && slices.is_empty()
            && permits.is_empty();
        grants_nothing && released.is_empty() && reset.is_empty() && handed.is_empty() && *sweep == 0
    }

    /// True if nothing is asked for.
    pub fn is_empty(&self) -> bool {
        self.settled.is_empty() && self.holds_only_settlements()
    }

    /// Splits ceilings and slices into parts of at most `most` buckets each.
    pub(crate) fn chunks(self, most: usize) -> Vec<Self> {
        debug_assert!(most > 0, "a part has room for a bucket");
        let mut ceilings = self.ceilings.into_iter().peekable();
        let mut slices = self.slices.into_iter().peekable();
        let mut chunks = Vec::new();
        while ceilings.peek().is_some() || slices.peek().is_some() {
            chunks.push(Self {
                ceilings: ceilings.by_ref().take(most).collect(),
                slices: slices.by_ref().take(most).collect(),
                ..Self::default()
            });
        }
        chunks
    }
}

/// Result of applying a command. Only the leader that proposed it acts on it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Applied {
    /// A new leadership began, with this number.
    TookOver(u64),
    /// The grants hold.
    Granted,
    /// The shapes hold, of this version of the limits.
    Reshaped(u64),
    /// The leadership has ended.
    HandedOver,
    /// Void: the command was of a leadership that is over.
    Stale,
}
