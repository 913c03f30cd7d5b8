//! The stored encoding of a limit. Without `max_loss` and `scope`, it matches release `29a42c8` byte for byte.

use serde::{Deserialize, Serialize};

use super::{Algorithm, Consistency, Limit, LimitName, OnUnavailable, Scope};
use crate::client_slices::ClientSlices;
use crate::costs::Unit;
use crate::labels::Selector;

#[derive(Deserialize, Serialize)]
pub(super) struct StoredLimit {
    name: LimitName,
    prefix: Option<String>,
    selectors: Vec<Selector>,
    unit: Unit,
    by: Vec<String>,
    spans_prefixes: bool,
    algorithm: Algorithm,
    adaptive: Option<Box<Algorithm>>,
    is_shared: bool,
    is_ban: bool,
    consistency: StoredConsistency,
    on_unavailable: OnUnavailable,
    shadow: bool,
    reservation_ttl_ns: i64,
    max_debt: Option<u64>,
    slices: Option<ClientSlices>,
}

/// The encoding is positional, so a new variant is the only place for a new field.
#[derive(Deserialize, Serialize)]
enum StoredConsistency {
    Exact,
    Eventual,
    WithMaxLoss(Consistency, u64),
    /// `scope: region`, with any `max_loss`. Part of encoding extension 7.
    Regional(Consistency, Option<u64>),
}

impl From<Limit> for StoredLimit {
    fn from(limit: Limit) -> Self {
        let consistency = match (limit.consistency, limit.max_loss) {
            (consistency, max_loss) if limit.is_regional() => StoredConsistency::Regional(consistency, max_loss),
            (Consistency::Exact, None) => StoredConsistency::Exact,
            (Consistency::Eventual, None) => StoredConsistency::Eventual,
            (consistency, Some(max_loss)) => StoredConsistency::WithMaxLoss(consistency, max_loss),
        };
        Self {
            name: limit.name,
            prefix: limit.prefix,
            selectors: limit.selectors,
            unit: limit.unit,
            by: limit.by,
            spans_prefixes: limit.spans_prefixes,
            algorithm: limit.algorithm,
            adaptive: limit.adaptive,
            is_shared: limit.is_shared,
            is_ban: limit.is_ban,
            consistency,
            on_unavailable: limit.on_unavailable,
            shadow: limit.shadow,
            reservation_ttl_ns: limit.reservation_ttl_ns,
            max_debt: limit.max_debt,
            slices: limit.slices,
        }
    }
}

impl From<StoredLimit> for Limit {
    fn from(limit: StoredLimit) -> Self {
        let (consistency, max_loss, scope) = match limit.consistency {
            StoredConsistency::Exact => (Consistency::Exact, None, Scope::Global),
            StoredConsistency::Eventual => (Consistency::Eventual, None, Scope::Global),
            StoredConsistency::WithMaxLoss(consistency, max_loss) => (consistency, Some(max_loss), Scope::Global),
            StoredConsistency::Regional(consistency, max_loss) => (consistency, max_loss, Scope::Region),
        };
        Self {
            name: limit.name,
            prefix: limit.prefix,
            selectors: limit.selectors,
            unit: limit.unit,
            by: limit.by,
            spans_prefixes: limit.spans_prefixes,
            algorithm: limit.algorithm,
            adaptive: limit.adaptive,
            is_shared: limit.is_shared,
            is_ban: limit.is_ban,
            consistency,
            on_unavailable: limit.on_unavailable,
            shadow: limit.shadow,
            reservation_ttl_ns: limit.reservation_ttl_ns,
            max_debt: limit.max_debt,
            slices: limit.slices,
            max_loss,
            scope,
        }
    }
}
