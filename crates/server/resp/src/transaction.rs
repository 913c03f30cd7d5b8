//! Queues the commands between `MULTI` and `EXEC`. redis-py wraps every pipeline in these by default.

use tollgate_api_service::{HeldBytes, MemoryPool, RejectionReason};
use tollgate_counters::Syntax;
use tollgate_telemetry::FrontError;

use crate::command::Command;
use crate::error::CommandError;
use crate::frames::{Frames, Pending, Words};
use crate::plan::{MAX_STEP_CALLS, MAX_STEP_SCRIPTS, SCRIPT_REPLY_BYTES};
use crate::replies::Replies;

/// Maximum size of the queued commands. A larger transaction is aborted.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// Maximum words of a transaction that is planned as a whole.
const MAX_PLANNED_WORDS: usize = 1 << 16;

/// Maximum scripts of such a transaction. Their replies take half of the smallest memory pool.
const MAX_PLANNED_SCRIPTS: usize = 128;

/// Upper estimate of the memory that the plan and the replies take for each word.
const PLANNED_WORD_BYTES: usize = 512;

/// An open transaction.
pub(crate) struct Transaction<'a> {
    /// The commands as arrays of bulk strings.
    queued: Replies,
    count: usize,
    words: usize,
    scripts: usize,
    /// True if a command names a counter, or is a script.
    has_steps: bool,
    /// True if a command may write a counter, other than by deleting it.
    has_writes: bool,
    /// True if a command would split the steps around it.
    is_mixed: bool,
    held: HeldBytes<'a>,
    is_aborted: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(pool: &'a MemoryPool) -> Self {
        Self {
            queued: Replies::default(),
            count: 0,
            words: 0,
            scripts: 0,
            has_steps: false,
            has_writes: false,
            is_mixed: false,
            held: pool.nothing(),
            is_aborted: false,
        }
    }

    /// Queues a frame. The caller must abort the transaction on an error.
    pub(crate) fn push(&mut self, command: Command, words: Words<'_>) -> Result<(), CommandError> {
        if self.is_aborted {
            return Ok(());
        }
        (self.count, self.words) = (self.count + 1, self.words + words.len());
        self.scripts += usize::from(matches!(command, Command::Eval { .. }));
        self.has_steps |= matches!(command, Command::Counter(_) | Command::Eval { .. });
        self.is_mixed |= !command.joins_steps();
        self.has_writes |= match command {
            Command::Counter(command) => !command.syntax.is_read_only() && command.syntax != Syntax::Delete,
            command => matches!(command, Command::Eval { is_read_only: false, .. }),
        };

        self.queued.array(words.len());
        words.for_each(|word| self.queued.bulk(word));
        if self.queued.bytes.len() > MAX_QUEUED_BYTES {
            return Err(CommandError::unsupported("the transaction exceeds 4 MiB; use a pipeline without MULTI"));
        }
        Ok(self.held.grow_to(self.queued.bytes.capacity())?)
    }

    /// Releases the queued commands, and makes `EXEC` fail.
    pub(crate) fn abort(&mut self, pool: &'a MemoryPool) {
        *self = Self { is_aborted: true, ..Self::new(pool) };
    }

    /// Returns whether the commands are all on counters, so that those of a hash tag must be one step.
    pub(crate) fn is_on_counters(&self) -> bool {
        self.has_steps && !self.is_mixed
    }

    /// Returns all frames together, or `None` if there are too many to plan.
    pub(crate) fn all_frames<'b>(&'b mut self, frames: &'b mut Frames) -> Result<Option<Pending<'b>>, CommandError> {
        if self.words > MAX_PLANNED_WORDS || self.scripts > MAX_PLANNED_SCRIPTS {
            return Ok(None);
        }
        // As in a pipeline, one script needs no free memory.
        let script_bytes = self.scripts.saturating_sub(1) * SCRIPT_REPLY_BYTES;
        self.held.grow_to(self.queued.bytes.capacity() + self.words * PLANNED_WORD_BYTES + script_bytes)?;
        frames.parse_up_to(&mut self.queued.bytes, self.count, self.words);
        Ok(Some(frames.iter(&self.queued.bytes)))
    }

    /// Returns the number of queued commands and their frames, to run as a pipeline.
    ///
    /// # Errors
    /// Fails for an aborted transaction, and for one whose writes to counters a pipeline could tear apart.
    pub(crate) fn pipeline(&mut self) -> Result<(usize, &mut [u8]), CommandError> {
        if self.is_aborted {
            return Err(discarded("previous errors."));
        }
        if self.is_on_counters() && self.has_writes {
            let error = discarded(&format!(
                "its size: it may have {MAX_PLANNED_WORDS} words and {MAX_PLANNED_SCRIPTS} scripts, and \
                 {MAX_STEP_CALLS} commands and {MAX_STEP_SCRIPTS} scripts for each hash tag; use a pipeline without \
                 MULTI"
            ));
            return Err(error.reported_as(RejectionReason::Unsupported));
        }
        Ok((self.count, &mut self.queued.bytes))
    }
}

fn discarded(reason: &str) -> CommandError {
    CommandError::new(FrontError::Invalid, "EXECABORT", &format_args!("Transaction discarded because of {reason}"))
}
