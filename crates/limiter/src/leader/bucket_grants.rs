//! A view of one bucket's grants, used to build a proposal.

use super::allowances::Headroom;
use crate::state::LimitState;
use crate::window::SliceGrant;
use crate::{BucketId, ShardTime};

/// A bucket and its committed grants.
pub(super) struct BucketGrants<'a> {
    pub(super) id: BucketId,
    pub(super) granted: &'a LimitState,
    /// True if the log entry being built resets the bucket, which discards its grants.
    pub(super) is_reset: bool,
    pub(super) headroom: Headroom,
}

impl BucketGrants<'_> {
    pub(super) fn ceiling(&self) -> Option<ShardTime> {
        self.granted.ceiling(self.id.key).filter(|_| !self.is_reset)
    }

    pub(super) fn slices(&self) -> &[SliceGrant] {
        if self.is_reset { &[] } else { self.granted.slices(self.id.key) }
    }
}
