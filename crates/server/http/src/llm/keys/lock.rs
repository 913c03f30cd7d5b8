//! A cluster-wide lock on a key's name, because changing a key takes several commits.
//!
//! The lock is a limit that matches no call. Of all requests that put it, the metadata group reports one as its creator.

use std::sync::Arc;

use tokio::runtime::Handle;
use tollgate_api::{LimitDocument, Problem};
use tollgate_config::limit_from_document;
use tollgate_limiter::LimitName;
use tollgate_node::Node;

use crate::respond::change_problem;

/// A held lock. It is also released on drop, such as when the client disconnects.
pub(super) struct KeyLock {
    node: Arc<Node>,
    limit: Option<LimitName>,
}

impl KeyLock {
    /// The name of the limit that locks `key`.
    pub(super) fn limit_name(key: &str) -> String {
        format!("key.{key}.lock")
    }

    /// Takes the lock, or returns `None` if another request holds it.
    pub(super) async fn take(node: &Arc<Node>, key: &str) -> Result<Option<Self>, Problem> {
        let limit = limit_from_document(&LimitDocument {
            name: Self::limit_name(key),
            prefix: Some("tollgate-keys".to_owned()),
            unit: Some("key_changes".to_owned()),
            requests_per_minute: Some(1),
            ..LimitDocument::default()
        })?;
        let name = limit.name.clone();
        if node.limits().get(name.as_str()).is_some() {
            return Ok(None);
        }

        // A task completes the commit even if the request is dropped, and keeps the lock out of the audit log.
        let node = Arc::clone(node);
        let taking = tokio::spawn(async move {
            let is_created = node.limit_admin().put(limit).await.map_err(|error| change_problem(&error))?;
            Ok(is_created.then(|| Self { node, limit: Some(name) }))
        });
        taking.await.unwrap_or(Ok(None))
    }

    /// Releases the lock and waits for the commit.
    pub(super) async fn release(mut self) {
        if let Some(limit) = self.limit.take() {
            drop(tokio::spawn(unlock(Arc::clone(&self.node), limit)).await);
        }
    }
}

impl Drop for KeyLock {
    fn drop(&mut self) {
        if let (Some(limit), Ok(runtime)) = (self.limit.take(), Handle::try_current()) {
            runtime.spawn(unlock(Arc::clone(&self.node), limit));
        }
    }
}

async fn unlock(node: Arc<Node>, limit: LimitName) {
    if let Err(error) = node.limit_admin().delete(limit.clone()).await {
        tracing::warn!(%limit, %error, "failed to release the lock of a key");
    }
}
