//! Logs and reports the queues that account trouble has paused, and wakes them after a change that may have fixed it.

use std::collections::BTreeMap;

use tollgate_jobs::{Change, Queue, QueueLoad, QueueName, QueueSettings};
use tollgate_node::Node;

/// The last observation of each job group.
#[derive(Default)]
pub(crate) struct PausedQueues(BTreeMap<u8, Observation>);

#[derive(Default)]
struct Observation {
    catalog_version: u64,
    paused: BTreeMap<QueueName, QueueSettings>,
}

impl PausedQueues {
    /// Records a group's queues. Only the group's leader logs and wakes them.
    pub(crate) async fn observe(&mut self, node: &Node, group: u8, queues: &BTreeMap<QueueName, (Queue, QueueLoad)>) {
        let before = self.0.remove(&group).unwrap_or_default();
        let mut now = Observation { catalog_version: node.catalog().version(), paused: BTreeMap::new() };
        for (queue, (Queue { settings, trouble, .. }, _)) in queues {
            let Some(reason) = trouble else { continue };
            now.paused.insert(queue.clone(), settings.clone());
            if !node.jobs().leads(group) {
                continue;
            }
            let known = before.paused.get(queue);
            if known.is_none() {
                tracing::warn!(%queue, reason, "paused job queue");
            }
            if before.catalog_version != now.catalog_version || known.is_some_and(|known| known != settings) {
                // If this fails, the next probe finds the change.
                drop(node.jobs().change(group, Change::ClearTrouble(queue.clone())).await);
            }
        }
        self.0.insert(group, now);
    }

    /// Submits the paused queues for alert evaluation. An incomplete list would resolve alerts, so it is withheld.
    pub(crate) fn report(&self, node: &Node) {
        if self.0.len() == node.jobs().groups() as usize {
            node.alerts()
                .observe_paused_queues(self.0.values().flat_map(|group| group.paused.keys()).map(ToString::to_string));
        }
    }
}
