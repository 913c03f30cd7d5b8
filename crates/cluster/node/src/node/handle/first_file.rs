//! Applies a cluster node's configured limits at startup.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::limit_files::LimitFile;

use super::Node;
use crate::Startup;
use crate::node::change_client::LEADER_DEADLINE;
use crate::node::file_status::DEFERRED_FILE;

/// Initial backoff after a failure to apply the configured limits. It doubles, up to [`LEADER_DEADLINE`].
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// Polling interval for the first lease. It is short because readiness waits for the review.
const LEASE_POLL: Duration = Duration::from_millis(10);

/// Returns whether to apply the file. A node that restarts compares it with its last one, which needs current metadata.
pub(super) async fn review(weak: &Weak<Node>, startup: &Startup, is_restart: bool) -> bool {
    let must_wait = is_restart && startup.review.is_some();
    while must_wait && weak.upgrade().is_some_and(|node| !node.has_lease()) {
        sleep(LEASE_POLL).await;
    }

    // A file that was applied in the meantime takes precedence.
    let Some(node) = weak.upgrade().filter(|node| !node.file.is_applied.load(Ordering::Relaxed)) else { return false };
    node.accepts_file(startup).await
}

/// Retries until the file is applied.
pub(super) async fn apply(weak: Weak<Node>, file: LimitFile) {
    // A file that was applied in the meantime takes precedence.
    let is_pending =
        |node: &Node| !node.file.is_applied.load(Ordering::Relaxed) || node.file.is_deferred.load(Ordering::Relaxed);
    let mut backoff = FIRST_BACKOFF;
    while let Some(node) = weak.upgrade().filter(|node| is_pending(node)) {
        match node.apply_file(file.clone()).await {
            Ok(()) => return,
            Err(ChangeError::Unavailable(ChangeFailure::UpgradePending)) => node.defer_file(),
            Err(error) => tracing::warn!(%error, "failed to apply configured limits; retrying"),
        }
        drop(node);
        sleep(backoff).await;
        backoff = LEADER_DEADLINE.min(backoff * 2);
    }
}

impl Node {
    /// Reviews the configuration. A node that must not apply it enforces the cluster's limits as they are.
    pub(super) async fn accepts_file(&self, startup: &Startup) -> bool {
        let Some(review) = &startup.review else { return true };
        let accepts = review.accepts(&self.applied_config().await);
        self.file.is_applied.fetch_or(!accepts, Ordering::Relaxed);
        accepts
    }

    /// Reports that the file waits. The node becomes ready if the cluster has limits, so that the upgrade can continue.
    fn defer_file(&self) {
        // Without a lease, the replica may not know yet that the version has risen.
        if !self.has_lease() {
            return;
        }
        if !self.file.is_deferred.swap(true, Ordering::Relaxed) {
            tracing::error!("{DEFERRED_FILE}");
        }
        self.file.is_applied.fetch_or(!self.limits().is_empty(), Ordering::Relaxed);
    }
}
