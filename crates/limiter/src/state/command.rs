//! The commands in a shard's Raft log.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counter_record::CounterWrites;
use super::marks::MarkWrites;
use crate::permits::Permit;
use crate::refunds::RefundHistory;
use crate::window::{Slice, SliceGrant};
use crate::{Algorithm, BucketId, Key, LimitId, PermitId, SettlementId, SettlementRecord, ShardTime, Stamp};

/// A log entry that changes a shard's state.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Command {
    /// A new leader's first command. All grants of earlier leaders count as spent from here on.
    TakeOver {
        /// When it was proposed.
        stamp: Stamp,
        /// The new leader. If a node succeeds itself, its earlier leadership is known to have stopped spending.
        node: u64,
    },
    /// New grants for the leader, batched with all other changes that are due.
    Grant {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The grants.
        grants: Grants,
    },
    /// Replaces the shard's limits. Created by [`crate::Leader::reshape`].
    ///
    /// A partitioned earlier leader still holds grants under the old limits. The caller must ensure that it stops
    /// spending them, as the leases of `tollgate-node` do.
    Reshape {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The version of the cluster's limits that `shapes` reflects.
        version: u64,
        /// All limits. An omitted limit is deleted with its buckets.
        shapes: Vec<LimitSpec>,
        /// Ceilings for the buckets whose rescaled usage extends beyond the horizon. Without them, the next leader
        /// would miss that usage.
        ceilings: Vec<(BucketId, ShardTime)>,
    },
    /// Ends a leadership without loss. The leader has stopped spending and set its grants to the exact usage.
    HandOver {
        /// The leadership that ends.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
    },
    /// A [`Command::Reshape`] that lists only the changes. Created by [`crate::Leader::amend`].
    Amend {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The version of the cluster's limits that the shard enforces afterwards.
        version: u64,
        /// Limits that are new or changed.
        shapes: Vec<LimitSpec>,
        /// Limits to delete, with their buckets.
        removed: Vec<LimitId>,
        /// As in [`Command::Reshape`].
        ceilings: Vec<(BucketId, ShardTime)>,
    },
    /// A [`Command::Grant`] that also changes plain counters.
    Count {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The grants.
        grants: Grants,
        /// The counters' new values.
        writes: CounterWrites,
    },
    /// Changes limits from or to windows, carries their usage over, and relieves those that are lowered of lost
    /// allowances. The change of the limits that needs it follows. Created by [`crate::Leader::convert`].
    Convert {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The limits with their new algorithms.
        shapes: Vec<LimitSpec>,
        /// Ceilings under the old pace, for the buckets whose usage only the horizon covers. A window has no horizon.
        ceilings: Vec<(BucketId, ShardTime)>,
    },
    /// A [`Command::Count`] that also changes marks.
    Mark {
        /// The proposing leadership. The command is ignored if it has ended.
        leadership: u64,
        /// When it was proposed.
        stamp: Stamp,
        /// The grants.
        grants: Grants,
        /// The counters' new values.
        writes: CounterWrites,
        /// The new marks.
        marks: MarkWrites,
    },
}

impl Command {
    /// Returns the command that carries grants, writes and marks.
    pub(crate) fn carrying(
        leadership: u64,
        stamp: Stamp,
        grants: Grants,
        writes: CounterWrites,
        marks: MarkWrites,
    ) -> Self {
        if !marks.0.is_empty() {
            Self::Mark { leadership, stamp, grants, writes, marks }
        } else if writes.0.is_empty() {
            Self::Grant { leadership, stamp, grants }
        } else {
            Self::Count { leadership, stamp, grants, writes }
        }
    }
}

impl fmt::Display for Command {
    /// Summarizes the command for logs, such as `grants: horizon 2s ahead 3 ceilings`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOver { node, .. } => write!(formatter, "takeover by node {node}"),
            Self::Reshape { version, shapes, ceilings, .. } => {
                write!(formatter, "{} limits of version {version}, {} ceilings", shapes.len(), ceilings.len())
            }
            Self::Amend { version, shapes, removed, .. } => {
                write!(formatter, "{} limits changed and {} removed in version {version}", shapes.len(), removed.len())
            }
            Self::Convert { shapes, .. } => write!(formatter, "{} limits converted", shapes.len()),
            Self::HandOver { .. } => formatter.write_str("handover"),
            Self::Grant { stamp, grants, .. }
            | Self::Count { stamp, grants, .. }
            | Self::Mark { stamp, grants, .. } => {
                // Omit the empty categories.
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
                    (
                        "counters",
                        if let Self::Count { writes, .. } | Self::Mark { writes, .. } = self {
                            writes.0.len()
                        } else {
                            0
                        },
                    ),
                    ("marks", if let Self::Mark { marks, .. } = self { marks.0.len() } else { 0 }),
                ];

                let mut counted = counted.iter().filter(|(_, count)| *count > 0);
                counted.try_for_each(|(what, count)| write!(formatter, " {count} {what}"))
            }
        }
    }
}

/// A limit's id and algorithm, without its matching rules.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct LimitSpec {
    /// The limit.
    pub id: LimitId,
    /// Its algorithm.
    pub algorithm: Algorithm,
    /// For a window, the slice that contains the change. The leader computes it, because the replicas' time zone
    /// databases may differ.
    pub(crate) home: Option<Slice>,
}

impl LimitSpec {
    /// Creates the specification of the limit `id`.
    pub fn new(id: LimitId, algorithm: Algorithm) -> Self {
        Self { id, algorithm, home: None }
    }
}

/// The grants that a leader proposes in one log entry. Values are absolute, so they do not depend on earlier entries.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Grants {
    /// The arrival time up to which every bucket of a paced limit may spend.
    pub(crate) horizon: Option<ShardTime>,
    /// Inline limits: new ones with their algorithms, and those that are removed if they still have no buckets.
    pub(crate) inline_limits: BTreeMap<LimitId, Option<Algorithm>>,
    /// The arrival times up to which individual buckets may spend, beyond the horizon.
    pub(crate) ceilings: Vec<(BucketId, ShardTime)>,
    /// Number of units that may be spent in slices of windows.
    pub(crate) slices: Vec<(BucketId, SliceGrant)>,
    /// Permits to issue or renew.
    pub(crate) permits: Vec<(BucketId, Permit)>,
    /// Permits to release.
    pub(crate) released: Vec<(BucketId, PermitId)>,
    /// Completed settlements, each with the expiry of its record.
    pub(crate) settled: Vec<(SettlementId, SettlementRecord)>,
    /// Buckets whose grants are discarded, for example after an operator's reset.
    pub(crate) reset: Vec<BucketId>,
    /// Some or all of the refunds and resets of a handover.
    pub(crate) handed: HandoverData,
    /// Approximate number of extra buckets to sweep across all limits.
    pub(crate) sweep: u32,
}

/// Refunds and resets that a successor needs to honour the receipts of a handed-over leadership.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct HandoverData {
    /// Refund histories, each with its limit, generation and bucket.
    pub(crate) refunds: Vec<BucketRefunds>,
    /// Buckets that were reset.
    pub(crate) resets: Vec<(BucketId, Reset)>,
    /// All receipts up to this time are void; `None` if `resets` is complete.
    pub(crate) void_until: Option<ShardTime>,
}

/// A bucket reset. Units taken before it are not refunded.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Reset {
    pub(crate) at: ShardTime,
    /// End of the window in which units taken before the reset could still count.
    pub(crate) until: ShardTime,
}

/// A bucket's refund history, with its limit and generation.
type BucketRefunds = (LimitId, u32, Key, RefundHistory);

/// Approximate bytes of refunds and resets per log entry, well below the maximum frame size between nodes.
const HANDOVER_PART_BYTES: usize = 1 << 20;

impl HandoverData {
    pub(super) fn is_empty(&self) -> bool {
        self.refunds.is_empty() && self.resets.is_empty() && self.void_until.is_none()
    }

    /// The bytes of a bucket's refunds in an entry.
    pub(crate) fn bytes_of((_, _, _, history): &BucketRefunds) -> usize {
        size_of::<LimitId>() + size_of::<u32>() + size_of::<Key>() + history.bytes()
    }

    /// Splits the data into parts of at most `max_len` records and about a megabyte, which the state reassembles. Empty
    /// data yields no parts.
    pub(crate) fn parts(self, max_len: usize) -> Vec<Self> {
        debug_assert!(max_len > 0, "part size must be positive");
        let mut parts = Vec::new();
        let mut part = Self { void_until: self.void_until, ..Self::default() };
        let (mut records, mut bytes) = (0, 0);
        let mut make_space = |parts: &mut Vec<Self>, part: &mut Self, added: usize| {
            if records >= max_len || bytes + added > HANDOVER_PART_BYTES {
                parts.push(std::mem::take(part));
                (records, bytes) = (0, 0);
            }

            (records, bytes) = (records + 1, bytes + added);
            debug_assert!(bytes <= HANDOVER_PART_BYTES, "one bucket's refunds take {bytes} bytes");
        };

        // Start a new part when the next record does not fit.
        for refund in self.refunds {
            make_space(&mut parts, &mut part, Self::bytes_of(&refund));
            part.refunds.push(refund);
        }

        for reset in self.resets {
            make_space(&mut parts, &mut part, size_of_val(&reset));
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
    /// Returns whether there are no changes.
    pub fn is_empty(&self) -> bool {
        let Self { horizon, inline_limits, ceilings, slices, permits, released, settled, reset, handed, sweep } = self;
        let grants_nothing = horizon.is_none()
            && inline_limits.is_empty()
            && ceilings.is_empty()
            && slices.is_empty()
            && permits.is_empty();
        grants_nothing
            && released.is_empty()
            && settled.is_empty()
            && reset.is_empty()
            && handed.is_empty()
            && *sweep == 0
    }

    /// Splits ceilings and slices into parts of at most `max_len` buckets each.
    pub(crate) fn chunks(self, max_len: usize) -> Vec<Self> {
        debug_assert!(max_len > 0, "chunk size must be positive");
        let mut ceilings = self.ceilings.into_iter().peekable();
        let mut slices = self.slices.into_iter().peekable();
        let mut chunks = Vec::new();
        while ceilings.peek().is_some() || slices.peek().is_some() {
            chunks.push(Self {
                ceilings: ceilings.by_ref().take(max_len).collect(),
                slices: slices.by_ref().take(max_len).collect(),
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
    /// The grants are in effect.
    Granted,
    /// This version of the limits is in effect.
    Reshaped(u64),
    /// The leadership has ended.
    HandedOver,
    /// The command was ignored because its leadership has ended.
    Stale,
}
