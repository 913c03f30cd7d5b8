//! A cluster-wide lock on a key's name, because changing a key takes several commits.
//!
//! The lock is a limit that matches no call, and records when it was taken. It expires, because its holder can crash. The
//! holder may only be slow, so its changes are fenced: they take effect only while its lock is in place.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::runtime::Handle;
use tollgate_api::{LimitDocument, Problem};
use tollgate_config::limit_from_document;
use tollgate_limiter::{Limit, LimitName};
use tollgate_node::{ChangeError, Node, Unchanged};

use crate::respond::{change_problem, problem};

/// Time after which another request may take a lock over. It leaves room for an election during a change.
pub(super) const LIFETIME: Duration = Duration::from_secs(30);

/// The unit that marks a limit as a lock.
const UNIT: &str = "key_changes";

/// The label whose condition holds the time at which the lock was taken, in Unix milliseconds.
const TAKEN_LABEL: &str = "taken_ms";

/// A held lock. It is also released on drop, such as when the client disconnects.
pub(super) struct KeyLock {
    fence: Fence,
    is_released: bool,
}

/// Changes limits on behalf of a lock's holder.
#[derive(Clone)]
pub(super) struct Fence {
    node: Arc<Node>,
    /// The lock as it is stored.
    lock: Arc<Limit>,
}

impl KeyLock {
    /// Takes the lock, or returns `None` if another request holds it.
    pub(super) async fn take(node: &Arc<Node>, key: &str) -> Result<Option<Self>, Problem> {
        let now_ms = node.agreed_wall_ms().unwrap_or_else(|| node.wall_ms());
        let lock = limit_from_document(&LimitDocument {
            name: format!("key.{key}.lock"),
            prefix: Some("tollgate-keys".to_owned()),
            matches: [(TAKEN_LABEL.to_owned(), now_ms.to_string().into())].into(),
            unit: Some(UNIT.to_owned()),
            requests_per_minute: Some(1),
            ..LimitDocument::default()
        })?;
        let earlier = stored(node, &lock.name);
        if let Some(earlier) = &earlier {
            if earlier.unit.as_str() != UNIT {
                let detail = format!("the name of the limit `{}` is reserved for a key; rename it", lock.name);
                return Err(problem(StatusCode::CONFLICT, detail));
            }

            // A node of the previous release records no time, and may hold its lock until the upgrade is finalized.
            let is_expired = |taken_ms: i64| Duration::from_millis(now_ms.abs_diff(taken_ms)) > LIFETIME;
            if !taken_ms(earlier).map_or_else(|| node.is_finalized(), is_expired) {
                return Ok(None);
            }
        }

        // A task completes the commit even if the request is dropped, and keeps the lock out of the audit log.
        let (node, name) = (Arc::clone(node), lock.name.clone());
        let taking = tokio::spawn(async move {
            let condition = Unchanged { name: name.clone(), limit: earlier.as_deref().cloned() };
            match node.limit_admin().put_if(lock, Some(condition)).await {
                Ok(_) => {}
                Err(ChangeError::Superseded) => return Ok(None),
                Err(error) => return Err(change_problem(&error)),
            }
            let lock = stored(&node, &name).filter(|lock| taken_ms(lock) == Some(now_ms));
            Ok(lock.map(|lock| Self { fence: Fence { node, lock }, is_released: false }))
        });
        taking.await.unwrap_or(Ok(None))
    }

    /// Returns the handle through which the holder makes its changes.
    pub(super) fn fence(&self) -> Fence {
        self.fence.clone()
    }

    /// Releases the lock and waits for the commit.
    pub(super) async fn release(mut self) {
        self.is_released = true;
        drop(tokio::spawn(self.fence().unlock()).await);
    }
}

impl Drop for KeyLock {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.is_released, Handle::try_current()) {
            runtime.spawn(self.fence().unlock());
        }
    }
}

impl Fence {
    /// Creates or replaces limits together. Fails with [`ChangeError::Superseded`] if the lock was taken over.
    pub(super) async fn put(&self, limits: &[Limit]) -> Result<(), ChangeError> {
        self.node.limit_admin().put_all(limits, Some(self.condition())).await
    }

    /// Deletes a limit if it exists. Fails with [`ChangeError::Superseded`] if the lock was taken over.
    pub(super) async fn delete(&self, name: LimitName) -> Result<(), ChangeError> {
        match self.node.limit_admin().delete_if(name, Some(self.condition())).await {
            Err(ChangeError::UnknownLimit) => Ok(()),
            deleted => deleted,
        }
    }

    /// Returns whether the lock was in place for every change that this node has made so far.
    pub(super) fn is_held(&self) -> bool {
        stored(&self.node, &self.lock.name).is_some_and(|lock| lock == self.lock)
    }

    fn condition(&self) -> Unchanged {
        Unchanged { name: self.lock.name.clone(), limit: Some(Limit::clone(&self.lock)) }
    }

    async fn unlock(self) {
        if let Err(error) = self.delete(self.lock.name.clone()).await {
            tracing::warn!(limit = %self.lock.name, %error, "failed to release the lock of a key");
        }
    }
}

fn stored(node: &Node, name: &LimitName) -> Option<Arc<Limit>> {
    node.limits().get(name.as_str()).map(|(_, limit)| Arc::clone(limit))
}

fn taken_ms(lock: &Limit) -> Option<i64> {
    let selector = lock.selectors.iter().find(|selector| selector.label == TAKEN_LABEL)?;
    selector.any_of.iter().next()?.as_str().parse().ok()
}
