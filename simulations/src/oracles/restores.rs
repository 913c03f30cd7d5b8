//! Checks that a node restored from a stale copy stores no entry, and exits on its first contact with a peer.

use tollgate_node::{Event, NodeId};

use super::Violation;
use crate::kernel::World;

const PROMISE: &str = "an old copy takes no part";

/// Judges an event of a node that runs on a copy.
pub(super) fn hear(node: NodeId, event: &Event) -> Option<Violation> {
    matches!(event, Event::Stored { .. } | Event::TookOver { .. })
        .then(|| Violation { promise: PROMISE, how: format!("node {node}: {event:?}") })
}

/// A node that should have noticed by now.
pub(super) fn look(world: &World) -> Option<Violation> {
    let late =
        world.machines.values().find(|machine| machine.replaced.as_ref().is_some_and(|(_, by)| *by < world.now))?;
    Some(Violation { promise: PROMISE, how: format!("node {} still runs at {}", late.id, world.now) })
}
