//! Drives placement through the commands of the metadata group. A layout lists one `region/zone` or `zone` per node.

use std::collections::BTreeSet;

use crate::NodeId;
use crate::handovers::{Leadership, handovers, interim_handovers};
use crate::home_shards::MAX_REGIONS;
use crate::location::Location;
use crate::moves::{GroupMembers, MetaMembers, Step, due_steps};
use crate::placement::Placement;
use crate::state::{Applied, Change, ClusterState, Command, Identity};
use crate::survival::{Observed, Survival};
use crate::view::View;

struct Cluster(ClusterState);

impl Cluster {
    fn unlabelled(nodes: u64, replication: u32) -> Self {
        let founders = (1..=nodes).map(|node| (node, node.to_string())).collect();
        let identity = Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 2, replication, founders };
        let mut cluster = Self(ClusterState::default());
        cluster.0.apply(&Command::Found { identity, sharing: crate::sharing::Sharing::Off, version: 0 });
        (1..=nodes).for_each(|node| cluster.join(node));
        cluster
    }

    fn new(layout: &str, replication: u32) -> Self {
        let mut cluster = Self::unlabelled(layout.split(' ').count() as u64, replication);
        for (node, labels) in (1..).zip(layout.split(' ')) {
            assert_eq!(cluster.locate(node, labels), Applied::Done);
        }
        cluster
    }

    fn change(&mut self, change: Change) -> Applied {
        self.0.apply(&Command::Change(fastrand::u128(..), change))
    }

    fn join(&mut self, node: NodeId) {
        self.change(Change::Introduce { node, peer: node.to_string(), http: String::new(), instance: 0 });
    }

    fn remove(&mut self, node: NodeId) {
        if self.change(Change::RemoveNode(node)) == Applied::Done {
            self.0.apply(&Command::Forget(node));
        }
    }

    fn locate(&mut self, node: NodeId, labels: &str) -> Applied {
        let (region, zone) = labels.split_once('/').unwrap_or(("", labels));
        self.change(Change::Locate { node, instance: 0, location: Location::new(region, zone) })
    }

    /// Returns the groups after all moves.
    fn settled(&self, down: &[NodeId]) -> Observed {
        let view = View::of(&self.0);
        Observed {
            meta: view.meta_voters().into_iter().collect(),
            groups: (0..18).map(|group| view.placement.replicas(group).to_vec()).collect(),
            leaders: view.placement.leaders(|node| !down.contains(&node)),
            up: view.staying.into_iter().filter(|node| !down.contains(node)).collect(),
            ..Observed::default()
        }
    }

    fn survival(&self, down: &[NodeId]) -> Survival {
        Survival::of(&View::of(&self.0), &self.settled(down))
    }

    fn replicas(&self) -> BTreeSet<(usize, NodeId)> {
        let groups = self.settled(&[]).groups.into_iter().enumerate();
        groups.flat_map(|(group, nodes)| nodes.into_iter().map(move |node| (group, node))).collect()
    }

    fn load(&self, node: NodeId) -> usize {
        self.replicas().iter().filter(|(_, host)| *host == node).count()
    }
}

#[test]
fn groups_survive_what_the_layout_allows() {
    for (layout, replication, voters, nodes_zones_regions) in [
        ("a", 3, 1, (0, 0, 0)),
        ("a a b b", 3, 4, (1, 0, 0)),
        ("a a b b c c", 3, 5, (1, 1, 0)),
        ("a a b c", 3, 3, (1, 1, 0)),
        ("a a a a b c", 3, 3, (1, 1, 0)),
        ("a a b b c c", 5, 5, (2, 1, 0)),
        ("a b c d e e e", 5, 5, (2, 2, 0)),
        ("eu/a eu/a eu/b us/a us/a", 3, 5, (1, 1, 0)),
        ("eu/a eu/b eu/c eu/d us/a ap/a", 3, 3, (1, 1, 1)),
        ("eu/a eu/b us/a us/b ap/", 3, 5, (1, 1, 1)),
    ] {
        let cluster = Cluster::new(layout, replication);
        let tolerance = cluster.survival(&[]).tolerance;
        assert_eq!((tolerance.nodes, tolerance.zones, tolerance.regions), nodes_zones_regions, "{layout}");
        assert_eq!(cluster.settled(&[]).meta.len(), voters, "{layout}");
    }
}

/// Applies one due move or handover. Moves go first, because handovers can be slow. Returns `false` if none is due.
fn advance(view: &View, groups: &mut [GroupMembers], down: &[NodeId], drained: &[NodeId]) -> bool {
    let (all, voters) = (view.nodes.keys().copied().collect::<BTreeSet<_>>(), view.meta_voters());
    let meta = MetaMembers { voters, all: all.clone(), ..MetaMembers::default() };
    let alive: BTreeSet<_> = all.into_iter().filter(|node| !down.contains(node)).collect();
    let fit = &alive.intersection(&view.staying).copied().filter(|node| !drained.contains(node)).collect();
    let steps = due_steps(view, &meta, &Vec::from_iter(groups.iter().cloned().map(Some)), &alive, fit);
    if let Some(Step::MoveGroup { group, replicas, .. }) = steps.into_iter().next() {
        groups[group as usize].members = replicas;
        return true;
    }
    for (shard, group) in (0..).zip(groups) {
        let (me, voters) = (group.leader, group.members.clone());
        let led = [Leadership {
            group: shard,
            successors: voters.iter().copied().filter(|node| *node != me).collect(),
            voters,
        }];
        let due = [handovers(&view.placement, me, fit, &led), interim_handovers(view, me, fit, &led)].concat();
        assert!(due.len() <= 1, "{due:?}");
        if let [(_, to)] = due[..] {
            group.leader = to;
            return true;
        }
    }
    false
}

#[test]
fn every_step_of_a_rebalancing_survives_a_lost_zone_or_region() {
    for (layout, replication, joining, leaving) in [
        ("a b c", 3, "a", 0),
        ("a b c", 3, "d", 1),
        ("a b c", 3, "a b c", 3),
        ("a a b b c c", 5, "a b", 1),
        ("eu/a eu/a us/a us/b ap/a", 5, "eu/b", 0),
        ("eu/a us/a ap/a", 3, "eu/b us/a", 0),
        ("eu/a us/a ap/a", 3, "eu/b us/b ap/b", 3),
    ] {
        let mut cluster = Cluster::new(layout, replication);
        let (before, tolerance) = (cluster.settled(&[]), cluster.survival(&[]).tolerance);
        for (node, labels) in (10..).zip(joining.split(' ')) {
            cluster.join(node);
            cluster.locate(node, labels);
        }
        (1..=leaving).for_each(|node| assert_eq!(cluster.change(Change::RemoveNode(node)), Applied::Done));

        let kept = |(members, leader)| GroupMembers { leader, members: BTreeSet::from_iter(members), is_settled: true };
        let mut groups: Vec<_> =
            before.groups.into_iter().zip(before.leaders.into_iter().flatten()).map(kept).collect();
        let view = View::of(&cluster.0);
        let is_finished = (0..200).any(|_| {
            let voters = groups.iter().map(|group| Vec::from_iter(group.members.clone())).collect();
            let observed =
                Observed { groups: voters, up: view.nodes.keys().copied().collect(), ..cluster.settled(&[]) };
            let survival = Survival::of(&view, &observed);
            assert_eq!(survival.tolerance.weakest(tolerance), tolerance, "{layout} + {joining}: {:?}", survival.risks);
            !advance(&view, &mut groups, &[], &[]) && survival.is_balanced
        });
        assert!(is_finished, "{layout} + {joining}: {groups:?}");
    }
}

#[test]
fn a_home_shard_stays_led_at_home_while_other_replicas_are_down_or_drained() {
    let mut view = View::of(&Cluster::new("eu/a us/a ap/a eu/a ap/a", 3).0);
    view.placement = Placement::from_replicas(vec![vec![4, 2, 5]]).with_homes(|_, node| node == 4);
    for (down, drained, leader, members) in [(&[5][..], &[][..], 1, [1, 2, 3]), (&[], &[2, 5], 4, [2, 4, 5])] {
        let mut groups = [GroupMembers { leader: 1, members: [1, 2, 3].into(), is_settled: true }];
        assert!((0..10).any(|_| !advance(&view, &mut groups, down, drained)));
        assert_eq!((groups[0].leader, &groups[0].members), (leader, &members.into()));
    }
}

#[test]
fn nothing_moves_until_the_last_node_has_changed_its_labels() {
    let mut cluster = Cluster::unlabelled(6, 3);
    let hashed = cluster.replicas();
    for layout in ["a a b b c c", "eu/a eu/a eu/b eu/b eu/c eu/c", "/ / / / / /"] {
        let before = (cluster.replicas(), cluster.settled(&[]).meta);
        for (node, labels) in (1..).zip(layout.split(' ')) {
            assert_eq!((cluster.replicas(), cluster.settled(&[]).meta), before, "{layout}, before node {node}");
            cluster.locate(node, labels);
        }
        assert_eq!(cluster.replicas() == hashed, layout.starts_with('/'), "{layout}");
    }
}

#[test]
fn a_joiner_gets_its_share_once_it_has_labels_and_nothing_else_moves() {
    let mut cluster = Cluster::new("a a b b c c", 3);
    let before = cluster.replicas();
    cluster.join(7);
    cluster.change(Change::AddNode(8, "never starts".to_owned()));
    assert_eq!(cluster.replicas(), before);

    cluster.locate(7, "c");
    assert_eq!([1, 2, 3, 4, 5, 6, 7].map(|node| cluster.load(node)), [9, 9, 9, 9, 6, 6, 6]);
    assert_eq!(cluster.replicas().difference(&before).count(), 6);

    let before = cluster.replicas();
    cluster.remove(5);
    assert_eq!(cluster.replicas().difference(&before).count(), 6);
}

#[test]
fn any_history_ends_spread_and_even() {
    for seed in 0..40 {
        let (mut random, mut cluster) = (fastrand::Rng::with_seed(seed), Cluster::unlabelled(4, 3));
        for _ in 0..40 {
            match (random.u8(..4), random.u64(1..=12)) {
                (0, node) => cluster.remove(node),
                (1, node) => cluster.join(node),
                (_, node) => _ = cluster.locate(node, ["", "a", "b", "eu/a", "us/"][random.usize(..5)]),
            }
            assert!(cluster.replicas().iter().all(|(_, node)| cluster.0.staying().contains(node)), "seed {seed}");
        }

        let zones: Vec<usize> = (0..12).map(|index| if index < 3 { index } else { random.usize(..4) }).collect();
        for (node, zone) in (1..).zip(&zones) {
            cluster.join(node);
            cluster.locate(node, &zone.to_string());
        }
        assert_eq!(cluster.survival(&[]).tolerance.zones, 1, "seed {seed}");
        let loads: Vec<_> = (1..).zip(&zones).map(|(node, zone)| (zone, cluster.load(node))).collect();
        assert!(loads.iter().all(|a| loads.iter().all(|b| a.0 != b.0 || a.1 <= b.1 + 1)), "seed {seed}: {loads:?}");
    }
}

#[test]
fn home_shards_are_led_evenly_in_their_region() {
    for replication in [1, 3] {
        let cluster = Cluster::new("eu/a eu/b us/a us/b ap/a ap/b sa/a sa/b", replication);
        let mut leaders: Vec<NodeId> = cluster.settled(&[]).leaders.into_iter().flatten().take(14).collect();
        leaders.chunks_mut(4).for_each(<[NodeId]>::sort_unstable);
        assert_eq!(leaders, [1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 8]);
    }
}

#[test]
fn home_shards_never_change_and_are_shared_when_none_is_left() {
    let mut cluster = Cluster::new("a/ b/ c/ d/ e/ f/ g/", 3);
    let homes =
        |cluster: &Cluster| ["a", "b", "c", "d", "e", "f", "g"].map(|name| cluster.0.home_shards(name).to_vec());
    let before = homes(&cluster);
    assert_eq!(before.each_ref().map(Vec::len), [4, 4, 4, 2, 1, 1, 1]);
    assert_eq!(cluster.survival(&[]).risks, ["region g shares a home shard with a, so its regional limits are slower"]);

    cluster.remove(1);
    cluster.locate(2, "h/");
    assert_eq!((cluster.survival(&[]).risks, homes(&cluster)), (vec![], before));
}

#[test]
fn invalid_locations_are_rejected() {
    let mut cluster = Cluster::unlabelled(1, 1);
    assert_eq!(cluster.locate(2, "a"), Applied::UnknownNode);
    assert_eq!(
        cluster.change(Change::Locate { node: 1, instance: 9, location: Location::new("", "a") }),
        Applied::OtherData
    );
    assert!(!cluster.0.topology().is_used());
    assert!((0..MAX_REGIONS).all(|region| cluster.locate(1, &format!("{region}/")) == Applied::Done));
    assert_eq!(["new/", "0/"].map(|labels| cluster.locate(1, labels)), [Applied::Superseded, Applied::Done]);
}

#[test]
fn risks_name_their_cause() {
    for (layout, down, risk) in [
        ("a b c", &[3][..], "cannot reach node 3"),
        ("a b c", &[3], "nodes 1 and 2 must stay up"),
        ("a b c", &[2, 3], "no known quorum for the metadata group, 16 shards and 2 job groups"),
        ("a b /", &[], "cluster.region or cluster.zone is missing on node 3"),
        ("eu/a eu/a us/a", &[], "losing zone eu/a would stop"),
        ("eu/ eu/ us/", &[], "losing region eu would stop"),
        ("eu/ us/ ap/", &[2], "a home shard of region us is led elsewhere"),
    ] {
        let Survival { tolerance, risks, .. } = Cluster::new(layout, 3).survival(down);
        assert!(risks.iter().any(|found| found.starts_with(risk)), "{layout}: {risks:?}");
        assert_eq!((tolerance.nodes, tolerance.zones), (u32::from(down.is_empty()), 0), "{layout}");
    }
}

#[test]
fn survival_counts_the_present_voters_instead_of_the_target() {
    let cluster = Cluster::new("a a b b c c", 3);
    let mut observed = cluster.settled(&[]);
    observed.groups[17] = vec![1, 2, 3];
    let Survival { tolerance, is_balanced, risks } = Survival::of(&View::of(&cluster.0), &observed);
    assert_eq!((tolerance.nodes, tolerance.zones, is_balanced), (1, 0, false));
    assert_eq!(risks, ["losing zone a would stop 1 job group", "replicas of 1 job group have yet to move"]);
}
