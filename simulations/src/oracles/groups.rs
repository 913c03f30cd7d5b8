//! Checks that a Raft group stops permanently only on a failed disk, not on a slow or full one. Also checks that no
//! node reports missing data at startup: simulated disks keep acknowledged writes, and an operator would wipe such a
//! node.

use tollgate_node::{Event, NodeId};

use super::Violation;
use crate::kernel::World;

/// Words by which a start reports a lost snapshot or lost entries.
const DATA_LOST: [&str; 3] = ["is lost", "is missing", "Failed to get log entries"];

/// Raft groups that stopped in the current time step.
#[derive(Debug, Default)]
pub(super) struct Groups {
    ended: Vec<(NodeId, u32)>,
}

impl Groups {
    /// A node told of something.
    pub(super) fn hear(&mut self, node: NodeId, event: &Event) {
        if let Event::GroupFailed { group } = event {
            self.ended.push((node, *group));
        }
    }

    /// Every group that ended on a disk that has not failed, and every start that missed data.
    pub(super) fn look(&mut self, world: &World) -> Vec<Violation> {
        let has_failed = |node: &NodeId| world.machines.get(node).is_some_and(|machine| machine.disk.has_failed());
        let ended = std::mem::take(&mut self.ended).into_iter().filter(|(node, _)| !has_failed(node));
        let how = |(node, group)| format!("group {group} of node {node} at {}", world.now);
        let ended = ended.map(how).map(|how| Violation { promise: "only a disk that fails ends a group", how });

        let lost = world.ended().into_iter().filter(|(_, reason)| DATA_LOST.iter().any(|words| reason.contains(words)));
        let lost = lost.map(|(node, reason)| format!("node {node} at {}: {reason}", world.now));
        ended.chain(lost.map(|how| Violation { promise: "no start finds data missing", how })).collect()
    }
}
