//! This node's region, and which of its peers are elsewhere.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use tollgate_limiter::{Limit, Limits, Region};
use tollgate_raft::NodeId;

/// The position of this node among the regions.
#[derive(Debug, Default)]
pub struct Locality {
    /// The value of `cluster.region`.
    configured: Option<String>,
    /// Set once the metadata agrees with `configured`, so a process never uses the buckets of two regions.
    region: Arc<OnceLock<Region>>,
    neighbors: AtomicU64,
    distant: ArcSwap<BTreeSet<NodeId>>,
    /// Whether `distant` has any node, for the decision path.
    has_distant: AtomicBool,
}

impl Locality {
    pub fn new(configured: Option<String>) -> Self {
        Self { configured, ..Self::default() }
    }

    /// Adopts the committed regions of this node and of all `members`.
    pub fn update<'a>(&self, own: Option<Region>, members: impl Iterator<Item = (NodeId, Option<&'a str>)>) {
        let configured = self.configured.as_deref();
        let (near, others): (Vec<_>, Vec<_>) = members.partition(|(_, region)| *region == configured);
        self.neighbors.store(near.len() as u64, Ordering::Relaxed);

        // The distance of a node without a region is unknown.
        let distant = others.into_iter().filter(|(_, region)| region.is_some() && configured.is_some());
        let distant: BTreeSet<_> = distant.map(|(node, _)| node).collect();
        self.has_distant.store(!distant.is_empty(), Ordering::Relaxed);
        self.distant.store(Arc::new(distant));

        if let Some(own) = own.filter(|own| own.name() == configured.unwrap_or_default()) {
            self.region.get_or_init(|| own);
        }
    }

    /// Makes `limits` match the buckets of this node's region.
    pub fn bind(&self, limits: Limits) -> Limits {
        limits.in_region(Arc::clone(&self.region))
    }

    /// This node's region, or `None` until it is committed.
    pub fn region(&self) -> Option<&Region> {
        self.region.get()
    }

    /// The number of nodes in this node's region, including itself.
    pub(crate) fn neighbors(&self) -> u64 {
        self.neighbors.load(Ordering::Relaxed).max(1)
    }

    /// Returns whether this node takes slices of a limit even if it leads all buckets of a request, which would otherwise
    /// wait for commits across regions.
    #[inline]
    pub(crate) fn always_takes_slices(&self, limit: &Limit) -> bool {
        limit.slices.is_some() && !limit.is_regional() && self.spans_regions()
    }

    #[inline]
    pub(crate) fn spans_regions(&self) -> bool {
        self.has_distant.load(Ordering::Relaxed)
    }

    /// Returns whether `node` is in another region.
    pub(crate) fn is_distant(&self, node: NodeId) -> bool {
        self.distant.load().contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [(NodeId, Option<&str>); 4] = [(1, Some("eu")), (2, Some("eu")), (3, Some("us")), (4, None)];

    #[test]
    fn a_node_has_no_region_until_its_configured_one_is_committed() {
        let locality = Locality::new(Some("eu".to_owned()));
        for stale in [None, Some(Region::default()), Region::new("us", &[1], 4)] {
            locality.update(stale, MEMBERS.into_iter());
            assert_eq!(locality.region(), None);
        }
        locality.update(Region::new("eu", &[0], 4), MEMBERS.into_iter());
        assert_eq!(locality.region().map(Region::name), Some("eu"));
    }

    #[test]
    fn only_nodes_in_different_named_regions_are_distant() {
        for (configured, neighbors, distant) in
            [(Some("eu"), 2, vec![3]), (Some("us"), 1, vec![1, 2]), (None, 1, vec![])]
        {
            let locality = Locality::new(configured.map(str::to_owned));
            locality.update(None, MEMBERS.into_iter());
            let found: Vec<_> = (1..=4).filter(|node| locality.is_distant(*node)).collect();
            assert_eq!((locality.neighbors(), found), (neighbors, distant));
        }
    }
}
