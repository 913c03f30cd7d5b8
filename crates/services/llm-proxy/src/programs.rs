//! Cache invalidation and statistics for programs that call LLM providers themselves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tollgate_api::{LlmProgram, LlmProgramList, LlmProgramReport};
use tollgate_limiter::TenantId;
use tollgate_node::{ChangeError, Node};

use crate::program_epochs::{ProgramTenant, digest};
use crate::program_table::ProgramFilter;
use crate::sharing::Sharing;

/// Number of invalidation queues. A token binding uses one, so its backlog rarely delays another tenant.
const QUEUES: usize = 64;

/// Minimum time between two invalidations of a queue, because each is a metadata change.
const INVALIDATION_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum queueing time of an invalidation.
const QUEUE_DEADLINE: Duration = Duration::from_secs(3);

/// A failed invalidation.
#[derive(Debug, thiserror::Error)]
pub enum InvalidationError {
    /// It timed out behind other invalidations.
    #[error("too many cache invalidations are queued")]
    Busy,
    /// The metadata group could not commit it.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// This node's service for programs with their own response cache.
pub struct Programs {
    node: Arc<Node>,
    sharing: Arc<Sharing>,
    queues: [Arc<Mutex<()>>; QUEUES],
    /// Held during a commit, so that this node's programs take at most one place in the metadata leader's queue.
    committing: Arc<Mutex<()>>,
}

impl Programs {
    pub(crate) fn new(node: Arc<Node>, sharing: Arc<Sharing>) -> Self {
        Self { node, sharing, queues: std::array::from_fn(|_| Arc::default()), committing: Arc::default() }
    }

    /// Returns the epoch of a call, or `None` if this node may have missed an invalidation.
    pub fn epoch(&self, tenant: &ProgramTenant, context: &str, tags: &[String]) -> Option<String> {
        self.node.has_lease().then(|| {
            let number = tenant.epoch(self.node.catalog().epochs(), context, tags);

            // A cluster that lost its data counts from zero again, but with another secret.
            let secret = self.node.derive_secret("tollgate program cache epoch");
            blake3::keyed_hash(&secret, &number.to_le_bytes()).to_hex()[..32].to_owned()
        })
    }

    /// Invalidates a tenant's responses with `context` and `tag`. On return, no node reports their old epoch.
    ///
    /// # Errors
    /// Fails if too many invalidations are queued, or if the metadata group cannot commit.
    pub async fn invalidate(
        &self,
        tenant: &ProgramTenant,
        share: Option<TenantId>,
        (context, tag): (Option<&str>, Option<&str>),
    ) -> Result<(), InvalidationError> {
        let queue = Arc::clone(&self.queues[usize::from(digest(share).as_bytes()[0]) % QUEUES]);
        let turn = async { (queue.lock_owned().await, Arc::clone(&self.committing).lock_owned().await) };
        let (queue, committing) = timeout(QUEUE_DEADLINE, turn).await.map_err(|_| InvalidationError::Busy)?;

        // The task holds the locks even if the client disconnects. It has no author, so that programs cannot push
        // administrators' changes out of the audit log.
        let (node, scope) = (Arc::clone(&self.node), tenant.scope(context, tag));
        let (reply, outcome) = oneshot::channel();
        tokio::spawn(async move {
            reply.send(node.providers().invalidate_responses(scope).await).ok();
            drop(committing);
            sleep(INVALIDATION_INTERVAL).await;
            drop(queue);
        });
        Ok(outcome.await.map_err(|_| InvalidationError::Busy)??)
    }

    /// Stores a program's statistics in this node's memory.
    pub fn report(&self, tenant: ProgramTenant, share: Option<TenantId>, report: LlmProgramReport) {
        self.sharing.programs.lock().put(tenant, share, report, Instant::now());
    }

    /// Collects each matching program's latest report from all nodes.
    pub async fn list(&self, filter: &ProgramFilter) -> LlmProgramList {
        let nodes: Vec<_> = self.node.cluster_status().nodes.iter().map(|node| node.id).collect();
        let replies = join_all(nodes.iter().map(|node| self.sharing.programs_at(*node, filter))).await;
        let missing = nodes.iter().zip(&replies).filter(|(_, reply)| reply.is_none());
        let missing_nodes = missing.map(|(node, _)| *node).collect();
        LlmProgramList { programs: latest(replies.into_iter().flatten().flatten().collect()), missing_nodes }
    }
}

/// Removes the older reports of programs that reported to several nodes.
fn latest(mut programs: Vec<LlmProgram>) -> Vec<LlmProgram> {
    programs.sort_by_key(|program| program.report.sequence);
    let mut latest = BTreeMap::new();
    for program in programs {
        latest.insert((program.labels.clone(), program.report.program.clone()), program);
    }
    latest.into_values().collect()
}
