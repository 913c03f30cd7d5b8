//! Log entries that modify the alert ledger.

use serde::{Deserialize, Serialize};

use crate::{Message, RecordedOutcome, Silence, Transition};

/// A log entry that modifies the ledger.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Entry {
    /// Records alert transitions and enqueues their notifications.
    Advance {
        /// Expected number of earlier advances. The entry is ignored on a mismatch, so it never applies twice.
        after: u64,
        /// Evaluation time, in Unix milliseconds.
        at_ms: i64,
        /// The alert state changes.
        transitions: Vec<Transition>,
        /// The notifications to enqueue.
        messages: Vec<Message>,
    },
    /// Records that the leader is about to send a message.
    Claim {
        /// The message ID.
        message: u64,
        /// Attempt number, from 1. The entry is ignored unless this is the next attempt.
        attempt: u32,
    },
    /// Records the outcome of a delivery attempt.
    Receipt {
        /// The message ID.
        message: u64,
        /// Attempt number. For a superseded attempt, only a success is recorded.
        attempt: u32,
        /// When the attempt ended, in Unix milliseconds.
        at_ms: i64,
        /// The attempt's outcome.
        outcome: RecordedOutcome,
        /// After a permanent failure, notices to other receivers. After a delivery, copies for the recipients who lack it.
        messages: Vec<Message>,
    },
    /// Creates a silence.
    Silence {
        /// The silence's matchers and period.
        silence: Silence,
        /// Creation time, in Unix milliseconds.
        at_ms: i64,
    },
    /// Ends a silence early.
    EndSilence {
        /// The silence ID.
        silence: u64,
        /// The new end time, in Unix milliseconds.
        at_ms: i64,
    },
    /// Records a daily digest and enqueues its notifications.
    Digest {
        /// The day, as `2026-11-23`.
        day: String,
        /// The digest notifications; empty if there is no receiver.
        messages: Vec<Message>,
    },
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Applied {
    /// The entry was applied.
    Done,
    /// A silence was created with this ID.
    Silenced(u64),
    /// The message or silence does not exist, or the silence has no matchers.
    Unknown,
    /// There are too many silences already.
    TooMany,
    /// The entry was ignored because it is a duplicate or was superseded.
    Stale,
}

impl Entry {
    /// The evaluator's timestamp, if any. Silences can come from any node, so their timestamps are not used.
    pub(super) fn at_ms(&self) -> Option<i64> {
        match self {
            Self::Advance { at_ms, .. } | Self::Receipt { at_ms, .. } => Some(*at_ms),
            Self::Claim { .. } | Self::Silence { .. } | Self::EndSilence { .. } | Self::Digest { .. } => None,
        }
    }
}
