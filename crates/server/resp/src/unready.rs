//! Decides when a node sends its Redis clients away.
//!
//! Redis clients keep their connections, and many admit a request after any error. On a node that cannot decide, they
//! would admit everything. A closed connection makes them reconnect, and their load balancer then picks another node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tollgate_node::{Node, NotReady};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a node that reaches a majority must be unready. Commands wait through an election or a handover instead.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Returns a channel that is true while the node should have no clients.
pub(crate) fn watch(node: &Arc<Node>) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    tokio::spawn(poll(Arc::downgrade(node), sender));
    receiver
}

async fn poll(node: Weak<Node>, is_unready: watch::Sender<bool>) {
    let mut ready_at = Instant::now();
    while let Some(readiness) = node.upgrade().map(|node| node.readiness()) {
        if readiness.is_ok() {
            ready_at = Instant::now();
        }
        let is_due = readiness == Err(NotReady::CutOff) || ready_at.elapsed() >= GRACE;
        if is_unready.send_if_modified(|was_due| std::mem::replace(was_due, is_due) != is_due) && is_due {
            tracing::warn!(
                cause = readiness.err().map(tracing::field::display),
                "not ready; closing Redis connections"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Resolves when the node next becomes unready.
pub(crate) async fn onset(mut is_unready: watch::Receiver<bool>) {
    is_unready.mark_unchanged();
    while is_unready.changed().await.is_ok() {
        if *is_unready.borrow_and_update() {
            return;
        }
    }
    std::future::pending().await
}
