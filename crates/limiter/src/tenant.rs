//! The identity of a tenant.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

/// Identifies a tenant for its share of bounded tables. It is never stored, and may differ between builds.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct TenantId(NonZeroU64);

impl TenantId {
    /// The tenant with this identity.
    pub fn of(identity: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);
        Self(NonZeroU64::MIN | hasher.finish())
    }
}
