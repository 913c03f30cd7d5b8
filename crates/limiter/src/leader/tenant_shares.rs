//! Tenants' shares of a node's buckets.
//!
//! The last quarter of the memory cap is rationed: a tenant gets a bucket there only while it holds fewer than are
//! still free (the dynamic threshold of Choudhury and Hahne, 1998). Only those buckets have a recorded owner.

use super::memory_cap::Budget;
use crate::{BucketId, LimitId, Table, TenantId};

/// A tick checks this fraction of the rationed buckets, and at least this many.
const SWEPT_PART: usize = 8;
const SWEPT_KEYS: usize = 1_000;

/// The tenant and the limit of each rationed bucket of a leader.
#[derive(Debug)]
pub(super) struct Owners {
    memory_cap: Budget,
    table: Table<Option<(TenantId, LimitId)>>,
}

impl Owners {
    pub(super) fn new(memory_cap: Budget) -> Self {
        Self { memory_cap, table: Table::default() }
    }

    /// Counts a new bucket against its tenant's share, if buckets are rationed.
    pub(super) fn claim(&mut self, tenant: TenantId, bucket: BucketId) {
        if self.memory_cap.buckets().is_rationed() {
            self.memory_cap.buckets().shares.claim(tenant);
            if let Some((previous, _)) = self.table.insert(bucket.key, Some((tenant, bucket.limit))).flatten() {
                self.memory_cap.buckets().shares.release(previous);
            }
        }
    }

    /// Returns the buckets that have refilled to the shares of their tenants.
    pub(super) fn sweep(&mut self, is_used: impl Fn(BucketId) -> bool) {
        self.table.sweep(SWEPT_KEYS.max(self.table.len() / SWEPT_PART), |key, owner| {
            let unused = owner.filter(|(_, limit)| !is_used(BucketId::new(*limit, key)));
            unused.inspect(|(tenant, _)| self.memory_cap.buckets().shares.release(*tenant)).is_some()
        });
    }
}

impl Drop for Owners {
    fn drop(&mut self) {
        self.table
            .iter()
            .filter_map(|(_, owner)| *owner)
            .for_each(|(tenant, _)| self.memory_cap.buckets().shares.release(tenant));
    }
}
