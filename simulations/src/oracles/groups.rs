//! A group ends for good only where its disk has failed: one that is slow or full is waited for. And no start finds data missing, for which an
//! operator would wipe the node: these disks keep what they have acknowledged.

use tollgate_node::{Event, NodeId};

use super::Violation;
use crate::kernel::World;

/// Words by which a start reports a lost snapshot or lost entries.
const DATA_LOST: [&str; 3] = ["is lost", "is missing", "Failed to get log entries"];

/// Groups that have ended in the present window of time.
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
