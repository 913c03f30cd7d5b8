//! Recognizes a configured region that is probably a mistake. A new region starts with full buckets.

use std::collections::BTreeSet;

use tollgate_text::is_lookalike;

use super::Node;

impl Node {
    /// Returns why this node does not register its configured region.
    pub fn region_doubt(&self) -> Option<String> {
        let (registered, has_regional) = self
            .meta
            .state()
            .read(|state| (state.topology().location(self.me).region.clone(), state.limits().has_regional()));
        let wanted = &self.location.region;
        if !self.checks_region || *wanted == registered || self.other_regions().contains(wanted) {
            return None;
        }

        let moved = || {
            let wanted = wanted.as_ref().map_or_else(|| "not set".to_owned(), |name| format!("`{name}`"));
            Some(format!(
                "cluster.region is {wanted}, but this node is registered in `{}`",
                registered.filter(|_| has_regional)?
            ))
        };
        let problem = self.similar_region().or_else(moved)?;
        Some(format!(
            "{problem}; a new region has its own buckets, so correct the setting, or start with --force if you mean it"
        ))
    }

    /// Names another member's region that differs from this node's by a typo.
    pub(super) fn similar_region(&self) -> Option<String> {
        let own = self.location.region.as_ref()?;
        let similar = self.other_regions().into_iter().flatten().find(|other| is_lookalike(own, other))?;
        Some(format!("cluster.region `{own}` resembles the cluster's region `{similar}`"))
    }

    fn other_regions(&self) -> BTreeSet<Option<String>> {
        self.meta.state().read(|state| {
            let others = state.nodes().keys().filter(|node| **node != self.me);
            others.map(|node| state.topology().location(*node).region.clone()).collect()
        })
    }
}
