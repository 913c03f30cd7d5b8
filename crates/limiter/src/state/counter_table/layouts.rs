//! The field names of a shard's hashes. A limiter gives all its keys the same fields, so they are stored once.
//!
//! # Invariants
//!
//! - A layout exists while a slot uses it.
//! - Its ID depends only on the layouts that exist when it is added, so all replicas assign the same one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::{Field, FieldName, MAX_FIELD_NAME_BYTES, MAX_FIELDS, Number, TenantId};

/// All that hashes can have in common.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Layout {
    /// The name of each field, and whether its number is a decimal.
    pub(super) fields: SmallVec<(FieldName, bool), MAX_FIELDS>,
    pub(super) owner: Option<TenantId>,
}

pub(super) type LayoutId = u64;

/// The layouts in use.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Layouts {
    by_id: BTreeMap<LayoutId, Layout>,
    /// The ID of each layout, and the number of slots that use it.
    uses: BTreeMap<Layout, (LayoutId, u64)>,
}

impl Layout {
    pub(super) fn of(fields: &[Field], owner: Option<TenantId>) -> Self {
        let fields = fields.iter().map(|(name, number)| (name.clone(), matches!(number, Number::Decimal(_))));
        Self { fields: fields.collect(), owner }
    }
}

impl Layouts {
    /// Upper estimate of their memory in bytes. Both maps hold each layout, in nodes that can be half empty.
    pub(super) fn estimated_bytes(&self) -> usize {
        self.by_id.len() * 2 * (2 * size_of::<Layout>() + MAX_FIELDS * MAX_FIELD_NAME_BYTES)
    }

    pub(super) fn get(&self, id: LayoutId) -> &Layout {
        &self.by_id[&id]
    }

    /// Counts a use of a layout, and returns its ID.
    pub(super) fn acquire(&mut self, layout: Layout) -> LayoutId {
        let (id, uses) = self.uses.entry(layout).or_insert_with_key(|layout| {
            let id = self.by_id.last_key_value().map_or(0, |(last, _)| last + 1);
            self.by_id.insert(id, layout.clone());
            (id, 0)
        });
        *uses += 1;
        *id
    }

    /// Ends a use of a layout, and returns its owner.
    pub(super) fn release(&mut self, id: LayoutId) -> Option<TenantId> {
        let layout = &self.by_id[&id];
        let (owner, (_, uses)) = (layout.owner, self.uses.get_mut(layout).expect("both maps hold each layout"));
        *uses -= 1;
        if *uses == 0 {
            self.uses.remove(layout);
            self.by_id.remove(&id);
        }
        owner
    }
}
