//! Renders the failures that a cluster survives.

use tollgate_api::{NodeAnswer, SurvivalAnswer};

/// Returns a paragraph with the tolerated failures. It omits labels that no node has.
pub(super) fn render(survives: &SurvivalAnswer, nodes: &[NodeAnswer]) -> String {
    let domains = [
        Some((survives.nodes, "node")),
        nodes.iter().any(|node| node.zone.is_some()).then_some((survives.zones, "zone")),
        nodes.iter().any(|node| node.region.is_some()).then_some((survives.regions, "region")),
    ];
    let describe = |(count, noun): (u32, &str)| match count {
        0 => format!("no {noun}"),
        1 => format!("any 1 {noun}"),
        _ => format!("any {count} {noun}s"),
    };
    let losses: Vec<String> = domains.into_iter().flatten().map(describe).collect();
    format!("\nsurvives the loss of: {}\n", losses.join(", "))
}

/// Returns one line for each risk.
pub(super) fn risks(survives: &SurvivalAnswer) -> String {
    survives.risks.iter().flat_map(|risk| ["risk: ", risk, "\n"]).collect()
}
