//! Bounds the number of rows by replacing labels with `(other)`. Amounts are never dropped.
//!
//! Each level of detail has its own capacity, so rows with users cannot displace rows by team, key or model.

use crate::spend::SpendLabels;

/// The value of a label that the ledger has dropped to bound its size.
pub const OTHER: &str = "(other)";

/// A level of detail.
pub(crate) struct Level {
    /// Identifies the level in stored counters.
    pub(crate) number: u8,
    max_tenant_rows: u32,
    max_rows: u32,
    /// Reduces labels to the next level.
    pub(crate) fold: fn(&mut SpendLabels),
}

impl Level {
    pub(crate) fn has_capacity(&self, rows: u32, tenant_rows: u32) -> bool {
        rows < self.max_rows && tenant_rows < self.max_tenant_rows
    }
}

/// The levels, most detailed first. Every replica must use the same values, so they are part of the stored format.
pub(crate) const LEVELS: [Level; 4] = [
    Level { number: 0, max_tenant_rows: 10_000, max_rows: 100_000, fold: fold_user },
    Level { number: 1, max_tenant_rows: 1_000, max_rows: 30_000, fold: fold_model },
    Level { number: 2, max_tenant_rows: 1_000, max_rows: 10_000, fold: |labels| labels.team = OTHER.to_owned() },
    Level { number: 3, max_tenant_rows: 2, max_rows: 10_000, fold: fold_tenant },
];

fn fold_user(labels: &mut SpendLabels) {
    if !labels.user.is_empty() {
        labels.user = OTHER.to_owned();
    }
}

fn fold_model(labels: &mut SpendLabels) {
    (labels.model, labels.provider) = (OTHER.to_owned(), OTHER.to_owned());
}

fn fold_tenant(labels: &mut SpendLabels) {
    (labels.prefix, labels.key) = (OTHER.to_owned(), OTHER.to_owned());
}

/// A prefix and a key, or a prefix and a team for calls without a key.
pub(crate) type Tenant = (String, String);

pub(crate) fn tenant_of(labels: &SpendLabels) -> Tenant {
    let name = if labels.key.is_empty() { format!("team={}", labels.team) } else { format!("key={}", labels.key) };
    (labels.prefix.clone(), name)
}
