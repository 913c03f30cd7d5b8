//! Reports which failures the cluster survives with its present voters.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;
use crate::disk_fault::DiskFault;
use crate::location::{Location, missing_labels};
use crate::tolerance::{Tolerance, spare_votes};
use crate::view::View;

/// The state of the groups, as one node sees it.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The voters of the metadata group.
    pub meta: Vec<NodeId>,
    /// The voters of each shard, then of each job group; empty if unknown.
    pub groups: Vec<Vec<NodeId>>,
    /// The leader of each shard, if known.
    pub leaders: Vec<Option<NodeId>>,
    /// The nodes whose replicas count: they are reachable, and their disks work.
    pub up: BTreeSet<NodeId>,
    /// The other reachable nodes.
    pub disk_faults: BTreeMap<NodeId, DiskFault>,
}

impl Observed {
    /// Records that a node does not count because of its disk.
    pub fn note_fault(&mut self, node: NodeId, fault: DiskFault) {
        self.up.remove(&node);
        self.disk_faults.insert(node, fault);
    }

    /// Returns sentences that name the members that do not count, and why.
    pub fn absences(&self, view: &View) -> Vec<String> {
        let is_unreachable = |node: &NodeId| !self.up.contains(node) && !self.disk_faults.contains_key(node);
        let unreachable = name_nodes(&view.nodes.keys().copied().filter(is_unreachable).collect());
        let faults =
            self.disk_faults.iter().map(|(node, fault)| format!("node {node} does not count, because {fault}"));
        unreachable.map(|nodes| format!("cannot reach {nodes}")).into_iter().chain(faults).collect()
    }

    /// Returns whether a group depends on `node` for its quorum, because another of its voters does not count.
    pub fn stands_in(&self, node: NodeId) -> bool {
        let is_up = |voter| self.up.contains(&voter);
        let is_weakened = |voters: &Vec<NodeId>| {
            voters.contains(&node) && !voters.iter().copied().all(is_up) && spare_votes(voters, is_up) == Some(0)
        };
        is_up(node) && self.groups.iter().chain([&self.meta]).any(is_weakened)
    }
}

/// The further failures after which every group still has a quorum.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Survival {
    /// The lowest tolerance of any group.
    pub tolerance: Tolerance,
    /// Whether every group has its target voters, and none of them has a disk fault.
    pub is_balanced: bool,
    /// One sentence for each weakness.
    pub risks: Vec<String>,
}

impl Survival {
    /// Assesses the observed groups. Nodes that are down or have a disk fault count as already lost.
    pub fn of(view: &View, observed: &Observed) -> Self {
        let members: BTreeSet<NodeId> = view.nodes.keys().copied().collect();
        let vague = missing_labels(&view.topology.locations_of(&members));
        let up = view.topology.locations_of(&observed.up);
        let tolerances = observed.groups.iter().map(|voters| Tolerance::of(voters, &up, &vague));
        let tolerance = tolerances.fold(Tolerance::of(&observed.meta, &up, &vague), Tolerance::weakest);

        let mut risks = observed.absences(view);
        risks.extend(name_nodes(&vague).map(|nodes| {
            format!("cluster.region or cluster.zone is missing on {nodes}; placement needs the labels of every node")
        }));
        if let Some(groups) = stopped_by(view, observed, |_| false) {
            risks.push(format!("no known quorum for {groups}"));
        } else if members.len() > 1 {
            risks.extend(single_points_of_failure(view, observed));
        }
        risks.extend(remote_homes(view, observed));

        let set = |nodes: &[NodeId]| nodes.iter().copied().collect::<BTreeSet<_>>();
        let moves =
            (0..).zip(&observed.groups).map(|(group, voters)| set(voters) != set(view.placement.replicas(group)));
        let moving = name_groups(view, set(&observed.meta) != view.meta_voters(), moves);
        risks.extend(moving.iter().map(|groups| format!("replicas of {groups} have yet to move")));
        Self { tolerance, is_balanced: moving.is_none() && observed.disk_faults.is_empty(), risks }
    }
}

/// Describes the regions, zones and nodes whose loss would stop a group.
fn single_points_of_failure(view: &View, observed: &Observed) -> Vec<String> {
    let mut risks = Vec::new();

    // A cluster in one region is not meant to survive its loss.
    let regions = view.topology.regions_of(&view.staying);
    for region in regions.iter().filter(|_| regions.len() > 1) {
        let stopped = stopped_by(view, observed, |node| view.location(node).region.as_deref() == Some(*region));
        risks.extend(stopped.map(|groups| format!("losing region {region} would stop {groups}")));
    }

    let zones: BTreeSet<&Location> = observed.up.iter().map(|node| view.location(*node)).collect();
    for zone in zones.into_iter().filter(|location| location.zone.is_some()) {
        let stopped = stopped_by(view, observed, |node| view.location(node) == zone);
        risks.extend(stopped.map(|groups| format!("losing zone {zone} would stop {groups}")));
    }

    let groups = observed.groups.iter().chain([&observed.meta]);
    let fragile = groups.filter(|voters| spare_votes(*voters, |node| observed.up.contains(&node)) == Some(0));
    let needed = &fragile.flatten().copied().collect::<BTreeSet<_>>() & &observed.up;
    risks.extend(name_nodes(&needed).map(|nodes| format!("{nodes} must stay up to keep every quorum")));
    risks
}

/// Describes the regions whose regional limits are decided in another region.
fn remote_homes(view: &View, observed: &Observed) -> Vec<String> {
    let regions = view.topology.regions_of(&view.staying);
    let risk = |region: &&str| {
        let homes = view.home_shards(region);
        let mut owners = homes.iter().filter_map(|shard| view.topology.homes().owner(*shard, &regions));
        if let Some(owner) = owners.find(|owner| owner != region) {
            return Some(format!(
                "region {region} shares a home shard with {owner}, so its regional limits are slower"
            ));
        }
        let mut leaders = homes.iter().filter_map(|shard| *observed.leaders.get(*shard as usize)?);
        let is_remote = leaders.any(|leader| view.location(leader).region.as_deref() != Some(*region));
        is_remote
            .then(|| format!("a home shard of region {region} is led elsewhere, so its regional limits are slower"))
    };
    regions.iter().filter_map(risk).collect()
}

/// Names the groups that have no quorum without the lost nodes.
fn stopped_by(view: &View, observed: &Observed, is_lost: impl Fn(NodeId) -> bool) -> Option<String> {
    let stops =
        |voters: &Vec<NodeId>| spare_votes(voters, |node| observed.up.contains(&node) && !is_lost(node)).is_none();
    name_groups(view, stops(&observed.meta), observed.groups.iter().map(stops))
}

/// Returns a phrase such as "the metadata group and 3 shards", given one flag for each group of shards or jobs.
fn name_groups(view: &View, has_meta: bool, mut flags: impl Iterator<Item = bool>) -> Option<String> {
    let groups: Vec<bool> = flags.by_ref().take(view.shards as usize).collect();
    let shards = (0..view.shards).filter(|shard| groups[view.group_of(*shard) as usize]).count();
    let empty = if shards == 0 { groups.iter().filter(|flag| **flag).count() } else { 0 };
    let jobs = flags.filter(|flag| *flag).count();
    let counted = |count: usize, noun: &str| (count > 0).then(|| format!("{count} {noun}{}", plural(count)));
    let meta = has_meta.then(|| "the metadata group".to_owned());
    let parts = [meta, counted(shards, "shard"), counted(empty, "empty group"), counted(jobs, "job group")];
    list(parts.into_iter().flatten().collect())
}

fn name_nodes(nodes: &BTreeSet<NodeId>) -> Option<String> {
    Some(format!("node{} {}", plural(nodes.len()), list(nodes.iter().map(NodeId::to_string).collect())?))
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn list(mut items: Vec<String>) -> Option<String> {
    let last = items.pop()?;
    Some(if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{ClusterState, Command, Identity};

    /// A cluster in which every node has a replica of every group.
    fn observe(nodes: NodeId, down: &[NodeId], full: &[NodeId]) -> (View, Observed) {
        let founders = (1..=nodes).map(|node| (node, String::new())).collect();
        let replication = nodes as u32;
        let identity = Identity { cluster: 1, secret: [0; 32], shards: 2, job_groups: 1, replication, founders };
        let mut state = ClusterState::default();
        state.apply(&Command::Found { identity, sharing: crate::sharing::Sharing::Off, version: 0 });
        let (all, up) = (Vec::from_iter(1..=nodes), (1..=nodes).filter(|node| !down.contains(node)).collect());
        let mut observed = Observed { groups: vec![all.clone(); 3], meta: all, up, ..Observed::default() };
        full.iter().for_each(|node| observed.note_fault(*node, DiskFault::Full("no space".to_owned())));
        (View::of(&state), observed)
    }

    #[test]
    fn a_node_with_a_disk_fault_is_lost_and_named() {
        for (nodes, spare) in [(3, 0), (5, 1)] {
            let (view, observed) = observe(nodes, &[], &[2]);
            let Survival { tolerance, is_balanced, risks } = Survival::of(&view, &observed);
            assert_eq!((tolerance.nodes, is_balanced), (spare, false), "{nodes} nodes");
            assert_eq!(risks[0], "node 2 does not count, because the disk is full: no space");
        }
    }

    #[test]
    fn a_node_stands_in_if_it_has_the_last_vote_beside_a_lost_voter() {
        for (nodes, down, full, expected) in [
            (3, &[][..], &[][..], false),
            (3, &[], &[2], true),
            (3, &[2], &[], true),
            (3, &[], &[1], false),
            (2, &[], &[], false),
            (5, &[], &[2], false),
            (5, &[3], &[2], true),
        ] {
            assert_eq!(observe(nodes, down, full).1.stands_in(1), expected, "{nodes} nodes, {down:?}, {full:?}");
        }
    }
}
