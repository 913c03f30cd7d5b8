//! Reads the fields of a binary frame without copying them. See [`frames`] for the format.

use std::borrow::Cow;
use std::ops::Range;

use tollgate_api::frames;

use crate::limits::template::{Input, starts_with};

/// The unread part of a frame.
#[derive(Clone, Copy)]
pub(super) struct FrameReader<'a> {
    rest: &'a [u8],
    /// The whole frame if it is UTF-8, as it is with small costs and lengths. Its strings then need no further check.
    whole: Option<&'a str>,
}

impl<'a> FrameReader<'a> {
    /// Returns `None` if the frame has another version.
    pub(super) fn new(frame: &'a [u8]) -> Option<Self> {
        Some(Self { rest: frame.strip_prefix(&[frames::VERSION])?, whole: str::from_utf8(frame).ok() })
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.rest.split_off(..8)?.try_into().ok()?))
    }

    #[inline]
    pub(super) fn text(&mut self) -> Option<&'a str> {
        let (length, left) = (usize::from(self.byte()?), self.rest.len());
        let bytes = self.rest.split_off(..length)?;
        match self.whole {
            Some(whole) => whole.get(whole.len() - left..whole.len() - left + length),
            None => str::from_utf8(bytes).ok(),
        }
    }
}

impl<'a> Input<'a> for FrameReader<'a> {
    fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline(always)]
    fn literal(&mut self, literal: &[u8]) -> Option<()> {
        starts_with(self.rest, literal).then(|| self.rest = &self.rest[literal.len()..])
    }

    #[inline]
    fn label_value(&mut self) -> Option<Cow<'a, str>> {
        self.text().map(Cow::Borrowed)
    }

    #[inline]
    fn next_request(&mut self) -> Option<()> {
        (!self.rest.is_empty()).then_some(())
    }

    fn encoded(_: &[u8], value: Range<usize>) -> Range<usize> {
        value.start - 1..value.end
    }
}
