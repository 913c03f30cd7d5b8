//! The commands on counters.

use serde::{Deserialize, Serialize};

use crate::{Reply, Slot, StepClock};

/// A parsed command. A key is a position among the keys of its step.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Operation {
    /// `GET`.
    Get(u16),
}

/// The result of parsing a command: `None` if no counter command has its name.
pub type ParsedCommand = Option<Result<Operation, ParseError>>;

/// The error reply to an invalid command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ParseError(pub Reply);

impl Operation {
    /// Parses a command, whose first word is its name. `position` returns a key's position in the step, or an error.
    pub fn parse<'a>(
        words: &[&'a [u8]],
        position: &mut dyn FnMut(&'a [u8]) -> Result<u16, ParseError>,
    ) -> ParsedCommand {
        let [name, key] = words else { return None };
        name.eq_ignore_ascii_case(b"get").then(|| position(key).map(Self::Get))
    }

    /// Runs the command on the values of the step's keys.
    pub fn apply(&self, slots: &mut [Slot], _clock: StepClock) -> Reply {
        let Self::Get(key) = self;
        match slots[usize::from(*key)] {
            Slot::Absent => Reply::Null,
            Slot::Counter(counter) => Reply::Bulk(counter.number.to_string().into()),
            Slot::Window(window) => Reply::Bulk(window.count.to_string().into()),
        }
    }

    /// Returns whether the command changes nothing.
    pub fn is_read_only(&self) -> bool {
        true
    }
}
