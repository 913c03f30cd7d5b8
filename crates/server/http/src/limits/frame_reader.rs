//! Reads the fields of a binary frame without copying them. See [`frames`] for the format.

use tollgate_api::frames;

/// The unread part of a frame.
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

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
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
