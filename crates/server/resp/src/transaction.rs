//! Queues the commands between `MULTI` and `EXEC`. redis-py wraps every pipeline in these by default.

use tollgate_api_service::{HeldBytes, MemoryPool};
use tollgate_telemetry::FrontError;

use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;

/// Maximum size of the queued commands. A larger transaction is aborted.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// An open transaction.
pub(crate) struct Transaction<'a> {
    /// The commands as arrays of bulk strings.
    queued: Replies,
    count: usize,
    held: HeldBytes<'a>,
    is_aborted: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(pool: &'a MemoryPool) -> Self {
        Self { queued: Replies::default(), count: 0, held: pool.nothing(), is_aborted: false }
    }

    /// Queues a frame. The caller must abort the transaction on an error.
    pub(crate) fn push(&mut self, words: Words<'_>) -> Result<(), CommandError> {
        if self.is_aborted {
            return Ok(());
        }
        self.count += 1;
        self.queued.array(words.len());
        words.for_each(|word| self.queued.bulk(word));
        if self.queued.bytes.len() > MAX_QUEUED_BYTES {
            return Err(CommandError::invalid("the transaction exceeds 4 MiB; use a pipeline without MULTI"));
        }
        Ok(self.held.grow_to(self.queued.bytes.capacity())?)
    }

    /// Releases the queued commands, and makes `EXEC` fail.
    pub(crate) fn abort(&mut self, pool: &'a MemoryPool) {
        *self = Self { is_aborted: true, ..Self::new(pool) };
    }

    /// Returns the number of queued commands and their frames.
    pub(crate) fn commands(&mut self) -> Result<(usize, &mut [u8]), CommandError> {
        if self.is_aborted {
            let reason = "Transaction discarded because of previous errors.";
            return Err(CommandError::new(FrontError::Invalid, "EXECABORT", &reason));
        }
        Ok((self.count, &mut self.queued.bytes))
    }
}
