//! Checks which failures the placement survives.

use std::collections::BTreeSet;

use tollgate_api::DoctorStatus::Warning;
use tollgate_api::{DoctorCheck, NodeAnswer, NodeDuty, SurvivalAnswer};

use crate::facts::Facts;
use crate::findings::{Findings, counted};

/// A node that is down causes a risk in every other zone and region, so only the first ones are listed.
const MAX_RISKS: usize = 3;

pub(crate) fn check(facts: &Facts) -> DoctorCheck {
    let (cluster, mut findings) = (&facts.cluster, Findings::default());
    let Some(survives) = &cluster.survives else {
        findings.add(Warning, None, "the replicas are unknown", "Retry once every group has a leader.");
        return findings.finish("placement", "unknown");
    };
    if let Some(problem) = problem(survives) {
        findings.add(Warning, None, &problem, advice(facts, survives));
    }

    let regions: BTreeSet<_> = cluster.nodes.iter().filter_map(|node| node.region.as_deref()).collect();
    let zones: BTreeSet<_> = cluster.nodes.iter().filter_map(|node| node.zone.as_deref()).collect();
    for (kind, names) in [("regions", regions), ("zones", zones)] {
        if let Some((first, second)) = lookalikes(&names) {
            let problem = format!("`{first}` and `{second}` count as two {kind}");
            findings.add(Warning, None, &problem, "If one is a typo, restart its nodes with the correct name.");
        }
    }

    let losses = [(survives.nodes, "node"), (survives.zones, "zone"), (survives.regions, "region")];
    let losses: Vec<_> =
        losses.iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted((*count).into(), noun)).collect();
    let summary = if losses.is_empty() {
        "survives no failure".to_owned()
    } else {
        format!("survives the loss of {}", losses.join(" or "))
    };
    findings.finish("placement", &summary)
}

fn problem(survives: &SurvivalAnswer) -> Option<String> {
    match &survives.risks[..] {
        [] if survives.nodes == 0 => Some("the loss of one node would cost a quorum".to_owned()),
        [] if survives.zones == 0 => Some("the nodes are not known to be in different zones".to_owned()),
        [] => None,
        risks if risks.len() <= MAX_RISKS => Some(risks.join("; ")),
        risks => Some(format!("{}; `tollgate cluster` lists more", risks[..MAX_RISKS].join("; "))),
    }
}

/// Returns the remedy for the most basic cause.
fn advice(facts: &Facts, survives: &SurvivalAnswer) -> &'static str {
    let nodes = &facts.cluster.nodes;
    let mut impaired = facts.nodes.iter().flat_map(|(_, node)| &node.impaired);
    let regions: BTreeSet<_> = nodes.iter().map(|node| &node.region).collect();
    let lacks_zone = |node: &NodeAnswer| {
        node.zone.is_none() && nodes.iter().any(|other| other.region == node.region && other.zone.is_some())
    };
    if nodes.iter().any(|node| !node.alive) {
        "Restart or replace the nodes that are down before any other maintenance."
    } else if impaired.any(|(component, _)| component == "store") {
        "Repair or replace the nodes that cannot write before any other maintenance."
    } else if nodes.len() < 3 {
        "Run at least three nodes. `tollgate cluster token` starts adding one."
    } else if regions.len() > 1 && regions.contains(&None) {
        "Set `cluster.region` on every node. Nodes without one have their own buckets of regional limits."
    } else if nodes.iter().any(lacks_zone) {
        "Set `cluster.zone` on every node."
    } else if !survives.is_balanced {
        "Wait until `tollgate cluster` shows that the replicas have moved."
    } else if survives.nodes == 0 {
        "Run `tollgate cluster replication 3`."
    } else if regions.len() > 1 && survives.regions == 0 {
        "Add nodes in another region. Surviving the loss of one takes at least three."
    } else if survives.zones == 0 {
        "Run nodes in at least three zones, and set `cluster.zone` on each. See docs/operations/regions.md."
    } else if nodes.iter().any(|node| node.duty == NodeDuty::Draining) {
        "Undrain the region's nodes after maintenance."
    } else {
        "Leaders return to their regions by themselves. If regions share a shard, create a cluster with more `cluster.shards`."
    }
}

/// Returns two names that are probably meant to be one.
fn lookalikes<'a>(names: &BTreeSet<&'a str>) -> Option<(&'a str, &'a str)> {
    let mut pairs = names.iter().flat_map(|first| names.iter().map(move |second| (*first, *second)));
    pairs.find(|(first, second)| first < second && tollgate_text::is_lookalike(first, second))
}
