//! Applies a cluster node's configured limits at startup. Defers `max_loss` until all members support it.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_limiter::Limit;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::limit_files::LimitFile;

use super::Node;
use crate::node::changes::LEADER_DEADLINE;

/// Initial backoff after a failure to apply the configured limits. It doubles, up to [`LEADER_DEADLINE`].
const APPLY_AGAIN: Duration = Duration::from_millis(100);

/// Polling interval and maximum polls while waiting for all members to support an encoding extension.
pub(super) const POLL: Duration = Duration::from_millis(100);
pub(super) const POLLS: u32 = 20;

/// Retries until the file is applied. A missing or older member delays only `max_loss`, never the limits themselves.
pub(super) async fn apply(weak: Weak<Node>, file: LimitFile) {
    let (mut pause, mut is_partial) = (APPLY_AGAIN, false);

    // A file that was applied in the meantime takes precedence.
    while let Some(node) = weak.upgrade().filter(|node| !node.file_applied.load(Ordering::Relaxed)) {
        // A cluster without limits admits everything, so it does not wait for check-ins.
        is_partial = !node.is_readable(&file.limits)
            && (node.limits().is_empty() || node.check_readable(&file.limits).await.is_err());
        let mut readable = file.clone();
        if is_partial {
            readable.limits.iter_mut().for_each(|limit| limit.max_loss = None);
        }
        let Err(error) = node.apply_file(readable).await else { break };
        tracing::warn!(%error, "failed to apply configured limits; retrying");
        drop(node);
        sleep(pause).await;
        pause = LEADER_DEADLINE.min(pause * 2);
    }

    if is_partial {
        tracing::info!("deferring configured `max_loss` until every node is up and supports it");
        while let Some(node) = weak.upgrade()
            && !(node.is_readable(&file.limits) && node.apply_file(file.clone()).await.is_ok())
        {
            drop(node);
            sleep(POLL).await;
        }
    }
}

impl Node {
    /// Rejects limits that a member could not decode. Nodes that have just started get a moment to check in.
    pub(super) async fn check_readable(&self, limits: &[Limit]) -> Result<(), ChangeError> {
        for _ in 0..POLLS {
            if self.is_readable(limits) {
                return Ok(());
            }
            sleep(POLL).await;
        }
        Err(ChangeError::Unavailable(ChangeFailure::OlderPeer))
    }

    fn is_readable(&self, limits: &[Limit]) -> bool {
        let is_extended = |limit: &Limit| limit.max_loss.is_some();
        !limits.iter().any(is_extended)
            || self.meta.state().read(|state| state.limits().iter().any(|(_, limit)| is_extended(limit)))
            || self.census.know_max_loss(self.meta.members().into_iter())
    }
}
