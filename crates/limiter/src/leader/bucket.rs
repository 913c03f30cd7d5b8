//! A bucket with its grants.

use super::allowances::Headroom;
use crate::state::LimitState;
use crate::window::SliceGrant;
use crate::{BucketId, ShardTime};

/// A bucket, and what is granted to it.
pub(super) struct Bucket<'a> {
    pub(super) id: BucketId,
    pub(super) granted: &'a LimitState,
    /// Its grants are forgotten by the very entry that is being made.
    pub(super) is_reset: bool,
    pub(super) headroom: Headroom,
}

impl Bucket<'_> {
    pub(super) fn ceiling(&self) -> Option<ShardTime> {
        self.granted.ceiling(self.id.key).filter(|_| !self.is_reset)
    }

    pub(super) fn slices(&self) -> &[SliceGrant] {
        if self.is_reset { &[] } else { self.granted.slices(self.id.key) }
    }
}
