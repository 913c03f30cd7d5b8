//! The replicated locations of the nodes, and the placement that follows from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Planted, ShardId};

use crate::NodeId;
use crate::home_shards::HomeShards;
use crate::location::{Location, missing_labels};
use crate::placement::{META_VOTERS, Placement, meta_voters, ranked};
use crate::spread::Spread;
use crate::tolerance::Tolerance;

/// The smallest number of voters that survives a failure.
const MIN_META_VOTERS: usize = 3;

/// The replicas to place.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Replicas {
    /// The number of groups for shards and jobs.
    pub(crate) groups: u32,
    /// The number of replicas of each.
    pub(crate) replication: usize,
}

/// Locations, home shards and the target placement.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Topology {
    /// The members that have a label.
    locations: BTreeMap<NodeId, Location>,
    homes: HomeShards,
    /// Set once every node has its labels, and until none has any. Without it, rendezvous hashing places the groups.
    plan: Option<Plan>,
}

/// The target voters of every group. It is stored because each plan is derived from the previous one.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct Plan {
    meta: Vec<NodeId>,
    /// The shards, followed by the job groups.
    groups: Vec<Vec<NodeId>>,
}

impl Topology {
    /// Returns a node's committed location.
    pub fn location(&self, node: NodeId) -> &Location {
        self.locations.get(&node).unwrap_or(Location::UNKNOWN)
    }

    /// Returns the home shards of the regions.
    pub fn homes(&self) -> &HomeShards {
        &self.homes
    }

    /// Returns whether any node has ever had a location.
    pub fn is_used(&self) -> bool {
        *self != Self::default()
    }

    /// Records a node's location. Returns `false` if its region is new and there are too many.
    pub(crate) fn locate(&mut self, node: NodeId, location: &Location, shards: ShardId) -> bool {
        let others = self.locations.iter().filter(|(other, _)| **other != node);
        let active = others.filter_map(|(_, location)| location.region.as_deref()).collect();
        if Planted::HomeShardsReassigned.is_made() {
            self.homes.drop_inactive(&active);
        }
        if location.region.as_ref().is_some_and(|region| !self.homes.assign(region, shards, &active)) {
            return false;
        }

        if location == Location::UNKNOWN {
            self.forget(node);
        } else {
            self.locations.insert(node, location.clone());
        }
        true
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.locations.remove(&node);
    }

    /// Drops all locations and the plan. The home shards stay, because the keys of regional buckets depend on them.
    pub(crate) fn forget_nodes(&mut self) {
        (self.locations, self.plan) = (BTreeMap::new(), None);
    }

    /// Adapts the plan to a change of the `staying` nodes, their locations or the replication factor.
    pub(crate) fn replan(&mut self, Replicas { groups, replication }: Replicas, staying: &BTreeSet<NodeId>) {
        let previous = self.plan.take();
        let mut nodes = self.locations_of(staying);
        let vague = missing_labels(&nodes);
        let is_unlabelled = nodes.values().all(|location| *location == Location::UNKNOWN);
        if is_unlabelled || previous.is_none() && !vague.is_empty() {
            return;
        }

        let previous = previous.unwrap_or_else(|| Plan {
            meta: meta_voters(staying),
            groups: (0..groups).map(|group| ranked(staying, group, replication)).collect(),
        });

        // A joining node registers before it reports its labels. It gets no replicas until then, if the others suffice.
        let hosts: BTreeSet<NodeId> = previous.groups.iter().flatten().chain(&previous.meta).copied().collect();
        let waiting = &vague - &hosts;
        if nodes.len() - waiting.len() >= replication.max(MIN_META_VOTERS) {
            nodes.retain(|node, _| !waiting.contains(node));
        }

        // While a host lacks a label, any optional move could make the real spread worse.
        let may_improve = !vague.iter().any(|node| nodes.contains_key(node));
        let active = self.regions_of(staying);
        let groups =
            (0..).zip(&previous.groups).map(|(group, replicas)| (&replicas[..], self.homes.owner(group, &active)));
        let place = |mut spread: Spread, size: usize| {
            spread.resize(size);
            if may_improve {
                spread.improve();
            }
            spread.replicas()
        };
        let groups = place(Spread::new(&nodes, &vague, groups), replication);

        // More voters can be worse: five voters in zones of 4, 1 and 1 nodes depend on the large zone.
        let kept = previous.meta.len().max(MIN_META_VOTERS);
        let sizes = if may_improve { MIN_META_VOTERS..=META_VOTERS } else { kept..=kept };
        let choices = sizes.flat_map(|size| place(Spread::new(&nodes, &vague, [(&previous.meta[..], None)]), size));
        let meta = choices.max_by_key(|voters| Tolerance::of(voters, &nodes, &vague)).unwrap_or_default();

        debug_assert!(
            groups.iter().all(|group| group.len() == replication.min(staying.len())),
            "{groups:?} lacks replicas"
        );
        debug_assert!(!meta.is_empty(), "the metadata group has no voters");
        self.plan = Some(Plan { meta, groups });
    }

    /// Returns the target placement of the shards and job groups.
    pub(crate) fn placement(&self, replicas: Replicas, staying: &BTreeSet<NodeId>) -> Placement {
        let placement = match &self.plan {
            Some(plan) => Placement::from_replicas(plan.groups.clone()),
            None => Placement::new(staying, replicas.groups, replicas.replication),
        };
        let active = self.regions_of(staying);
        placement.with_homes(|shard, node| {
            self.homes.owner(shard, &active).is_some_and(|home| self.location(node).region.as_deref() == Some(home))
        })
    }

    /// Returns the target voters of the metadata group.
    pub(crate) fn meta_voters(&self, staying: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.plan.as_ref().map_or_else(|| meta_voters(staying), |plan| plan.meta.clone())
    }

    pub(crate) fn locations_of(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<NodeId, &Location> {
        nodes.iter().map(|node| (*node, self.location(*node))).collect()
    }

    pub(crate) fn regions_of(&self, nodes: &BTreeSet<NodeId>) -> BTreeSet<&str> {
        nodes.iter().filter_map(|node| self.location(*node).region.as_deref()).collect()
    }
}

#[cfg(test)]
mod tests;
