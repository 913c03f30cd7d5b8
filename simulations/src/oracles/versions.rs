//! Checks that the cluster version rises only once every member supports it. A member that is down counts with the
//! release that it last ran, because it would start with that again.

use super::Violation;
use crate::kernel::World;

/// Returns a violation if any node has a version that one of its members cannot read.
pub(crate) fn look(world: &World) -> Option<Violation> {
    world.machines.values().filter_map(|machine| machine.node()).find_map(|node| {
        let version = node.cluster_version();
        let older = world.machines.values().filter(|machine| machine.version < version);
        let behind = older
            .map(|machine| machine.id)
            .find(|id| node.cluster_status().nodes.iter().any(|member| member.id == *id))?;
        let how = format!("node {} has version {version} at {}, which node {behind} lacks", node.number(), world.now);
        Some(Violation { promise: "the cluster version waits for every member", how })
    })
}
