//! The results of reading a file.

use crate::document::Members;
use crate::error::InputError;
use crate::options::InputFormat;
use crate::preview::Preview;

/// A part of a file, in reading order.
#[derive(Debug)]
pub enum Item {
    /// The first item of every file.
    Layout(Layout),
    /// A message, which is not yet validated.
    Message {
        /// The line, row or position in a list, starting at 1.
        number: u64,
        /// The message as JSON text.
        json: String,
    },
    /// A row that cannot become a message.
    Invalid {
        /// The line, row or position in a list, starting at 1.
        number: u64,
        /// The cause.
        problem: String,
    },
}

/// The properties of a file that apply to all its messages.
#[derive(Debug, Default)]
pub struct Layout {
    /// The names of a table's columns, in the order of each message's `cells`.
    pub columns: Vec<String>,
    /// The batch settings of a JSON document.
    pub settings: Members,
    /// Whether the messages are the elements of a JSON list.
    pub is_list: bool,
}

/// How a file was read.
#[derive(Debug)]
pub struct Summary {
    /// The given or detected format.
    pub format: InputFormat,
    /// The reader's decisions, for the user to check.
    pub notes: Vec<String>,
}

/// The destination of items and notes.
pub(crate) struct Output<'a> {
    pub(crate) take: &'a mut dyn FnMut(Item) -> Result<(), InputError>,
    pub(crate) notes: Vec<String>,
    /// The start of a table, once its header is known.
    pub(crate) preview: Option<Preview>,
}

impl Output<'_> {
    pub(crate) fn begin(&mut self, layout: Layout) -> Result<(), InputError> {
        (self.take)(Item::Layout(layout))
    }

    pub(crate) fn message(&mut self, number: u64, message: Result<String, String>) -> Result<(), InputError> {
        (self.take)(match message {
            Ok(json) => Item::Message { number, json },
            Err(problem) => Item::Invalid { number, problem },
        })
    }
}
