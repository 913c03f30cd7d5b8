//! Changes of the ledger, as they stand in the log.

use serde::{Deserialize, Serialize};

use crate::{Message, RecordedOutcome, Silence, Transition};

/// A change of the ledger, as it stands in the log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Entry {
    /// Things fired or are over, and these messages say so.
    Advance {
        /// Number of advances before this one; another number than that is void, so none is made twice.
        after: u64,
        /// When.
        at_ms: i64,
        /// The change.
        transitions: Vec<Transition>,
        /// Messages about it.
        messages: Vec<Message>,
    },
    /// Claim: this leader is about to send a message.
    Claim {
        /// Its number.
        message: u64,
        /// Which attempt it is, counted from 1; another than the next is void.
        attempt: u32,
    },
    /// Outcome of an attempt.
    Receipt {
        /// The message's number.
        message: u64,
        /// Which attempt it was; of an earlier one than the last counts only that it arrived.
        attempt: u32,
        /// When.
        at_ms: i64,
        /// Outcome of it.
        outcome: RecordedOutcome,
        /// Messages to others about it.
        messages: Vec<Message>,
    },
    /// Silences some alerts for a while.
    Silence {
        /// Which, and until when.
        silence: Silence,
        /// When this was written.
        at_ms: i64,
    },
    /// A silence is over, by its number.
    EndSilence {
        /// Its number.
        silence: u64,
        /// When.
        at_ms: i64,
    },
    /// The digest of a day, and to whom.
    Digest {
        /// The day, as `2026-11-23`.
        day: String,
        /// The digest; none where nobody is to be told.
        messages: Vec<Message>,
    },
}

/// Result of an entry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Applied {
    /// It holds.
    Done,
    /// A silence holds, by this number.
    Silenced(u64),
    /// There is no message or silence of this number any more, or it silences nothing.
    Unknown,
    /// There are too many silences already.
    TooMany,
    /// It was written before, or something else was: it is void.
    Stale,
}

impl Entry {
    /// When whoever evaluates wrote it; `None` if it does not say. Silences come from anybody, whose clock counts for nothing else.
    pub(super) fn at_ms(&self) -> Option<i64> {
        match self {
            Self::Advance { at_ms, .. } | Self::Receipt { at_ms, .. } => Some(*at_ms),
            Self::Claim { .. } | Self::Silence { .. } | Self::EndSilence { .. } | Self::Digest { .. } => None,
        }
    }
}
