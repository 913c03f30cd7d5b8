//! The key space that the measurements of all protocols share.

/// The number of keys.
pub(crate) const KEYS: u32 = 10_000;
