//! Corrects the usage of a bucket, and measures what a budget's reconciliation may free.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_limiter::{Correction, Key, Matched, Region, Settled, ToppedUp};
use tollgate_metadata::audit::{BucketCorrection, BucketName};
use tollgate_metadata::state::Change;
use tollgate_peers::messaging::wire::{Request, WatchStep};
use tollgate_raft::NodeId;
use tollgate_router::verdict::AcquireError;

use super::Node;
use crate::alerts::budget_holds::{BatchHolds, WATCH_LIFETIME};
use crate::node::author::{acting_for, author};

/// The timeout of a step of a watch. It covers the commit of a node's spend.
const STEP_TIMEOUT: Duration = Duration::from_secs(6);

/// How long the end of a watch waits for a node that seems to be down.
const ABSENT_TIMEOUT: Duration = Duration::from_millis(100);

/// Why a bucket was not corrected.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CorrectionError {
    /// No limit has this name.
    #[error("no such limit")]
    UnknownLimit,
    /// The bucket could not be read, so nothing was changed.
    #[error(transparent)]
    Unavailable(#[from] AcquireError),
    /// No leader confirmed the correction in time.
    #[error("the correction was not confirmed in time, but may have been applied; read the bucket before you retry")]
    Unconfirmed,
    /// A node's calls in flight or its spend are unknown.
    #[error("node {0} has not reported its calls in flight and its spend; start or remove it, then retry")]
    Unreported(NodeId),
    /// Another reconciliation of the bucket has not ended.
    #[error("this bucket is already being reconciled; retry in {} s", WATCH_LIFETIME.as_secs())]
    Busy,
    /// The reservations of provider batches are unknown, so nothing was changed.
    #[error("a job group has not reported the reservations of its batches; retry")]
    JobsUnavailable,
}

/// The usage of a budget's bucket. Spend that the ledger has afterwards, plus `held`, covers the calls behind `used`.
#[derive(Clone, Copy, Debug)]
pub struct BudgetUsage {
    /// The bucket's usage, at most its capacity.
    pub used: u64,
    /// The units that live calls held at any time during the measurement.
    pub held: u64,
    watch: (Key, u128),
    began: Instant,
}

impl BudgetUsage {
    /// Returns whether a correction that starts now ends before another reconciliation can begin.
    pub fn is_exclusive(&self) -> bool {
        self.began.elapsed() < WATCH_LIFETIME / 2
    }
}

impl Node {
    /// Changes the usage of a bucket, and records that in the audit log with the `ledger`'s spend that it is based on.
    /// `region` selects a regional limit's bucket in another region than this node's.
    ///
    /// # Errors
    /// See [`CorrectionError`].
    pub async fn correct_bucket(
        self: &Arc<Self>,
        (region, bucket): (Option<&Region>, &BucketName),
        correction: Correction,
        ledger: Option<u64>,
    ) -> Result<Settled, CorrectionError> {
        let matched = self.correctable(region, bucket)?;
        self.buckets().usage(matched.clone()).await?;

        // A separate task, so that a client disconnect cannot leave the correction without its record.
        let (node, bucket, author) = (Arc::clone(self), bucket.clone(), author());
        let correcting = tokio::spawn(async move {
            let effect = node.router.correct(&matched, correction).await.ok()?;
            node.invalidate_on_peers(&matched).await;

            // A top-up leaves the usage as it is, and its repeat changes nothing.
            let usage_effect = match correction {
                Correction::TopUp { .. } => (ToppedUp::from(effect) == ToppedUp::Now).then(Settled::default),
                Correction::Set(_) | Correction::Add(_) | Correction::Subtract { .. } | Correction::RaiseTo(_) => {
                    Some(effect)
                }
            };
            let note =
                |effect| Change::NoteCorrection(Box::new(BucketCorrection { bucket, correction, effect, ledger }));
            if let Some((author, noted)) = author.zip(usage_effect.map(note))
                && let Err(error) = acting_for(author, node.changes.change(noted)).await
            {
                tracing::warn!(%error, limit = %matched.limit.name, ?correction, "failed to record bucket correction in the audit log");
            }
            Some(effect)
        });
        correcting.await.ok().flatten().ok_or(CorrectionError::Unconfirmed)
    }

    /// Measures a budget's bucket. No other measurement of it succeeds until [`Node::end_measurement`] or a timeout.
    ///
    /// # Errors
    /// See [`CorrectionError`].
    pub async fn measure_budget(
        &self,
        (region, bucket): (Option<&Region>, &BucketName),
    ) -> Result<BudgetUsage, CorrectionError> {
        let matched = self.correctable(region, bucket)?;
        let (watch, began) = ((matched.bucket.key, self.environment.entropy.bits()), Instant::now());
        let measure = async {
            self.watch(watch, WatchStep::Begin).await?;

            // The watch covers every call that joins a provider batch from here on.
            let by_batches = self.held(&[watch.0]).await.ok_or(CorrectionError::JobsUnavailable)?;
            let used = self.buckets().usage(matched).await?;

            // A call counts its reservation only once it has the response.
            sleep(self.commit_timeout()).await;
            let by_calls = self.watch(watch, WatchStep::Read).await?;
            Ok(BudgetUsage { used, held: by_calls.saturating_add(by_batches[0]), watch, began })
        };
        let measured = measure.await;
        if measured.is_err() {
            drop(self.watch(watch, WatchStep::End).await);
        }
        measured
    }

    /// Lets the bucket be measured again.
    pub async fn end_measurement(&self, usage: BudgetUsage) {
        drop(self.watch(usage.watch, WatchStep::End).await);
    }

    fn correctable(&self, region: Option<&Region>, bucket: &BucketName) -> Result<Matched, CorrectionError> {
        self.matched(region, &bucket.limit, &bucket.prefix, &bucket.labels).ok_or(CorrectionError::UnknownLimit)
    }

    /// Takes a step on all members, and returns the sum of their units.
    async fn watch(&self, (key, id): (Key, u128), step: WatchStep) -> Result<u64, CorrectionError> {
        let step_at = |node: NodeId| async move {
            let units = if node == self.me {
                Ok(Arc::clone(&self.budget_holds).watch(key, id, step).await)
            } else {
                // An absent node may still receive a queued beginning when it returns, so the end must follow it.
                let is_awaited = !matches!(step, WatchStep::End) || self.peers.is_alive(node);
                let timeout = if is_awaited { STEP_TIMEOUT } else { ABSENT_TIMEOUT };
                self.peers.call(node, &Request::WatchBudget(key, id, step), timeout).await
            };
            match (units, step) {
                (Ok(Some(units)), _) => Ok(units),
                (Ok(None), WatchStep::Begin) => Err(CorrectionError::Busy),
                (Ok(None) | Err(_), _) => Err(CorrectionError::Unreported(node)),
            }
        };
        let nodes: Vec<NodeId> = self.view.load().nodes.keys().copied().collect();
        let units = join_all(nodes.into_iter().map(step_at)).await;
        units.into_iter().try_fold(0_u64, |sum, units| Ok(sum.saturating_add(units?)))
    }
}
