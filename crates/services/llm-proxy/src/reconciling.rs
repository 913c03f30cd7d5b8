//! Reconciles a budget's bucket with the spend ledger.
//!
//! The bucket is read first, then the reservations of live calls, and then the ledger. Every call in the first reading is
//! therefore in one of the others, unless a crash has interrupted it. Only that difference can be freed, so calls can
//! continue meanwhile. A provider may bill an interrupted call, so its worst case is freed only on request.
//!
//! The usage is raised only to the spend that is certainly the bucket's.

mod bucket_history;
mod ledger_view;

use tollgate_api::{ReconcileAnswer, ReconcileRequest};
use tollgate_limiter::{Correction, Limit, Region, Settled};
use tollgate_node::{BucketName, BudgetUsage, CorrectionError, LedgerError};

use self::bucket_history::BucketHistory;
use self::ledger_view::{LedgerView, Spend};
use crate::LlmProxy;

/// Each round takes a second, and frees at most the capacity.
const MAX_ROUNDS: usize = 4;

/// Why a budget was not reconciled.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The ledger says nothing about the limit.
    #[error(
        "only a budget of tokens or money that matches nothing but `llm/` endpoints can be reconciled; \
         use `tollgate buckets set` or `adjust`"
    )]
    NotABudget,
    /// The bucket and the ledger might be read in different windows.
    #[error("the budget resets within a minute, or has just reset; retry after that")]
    WindowChanges,
    /// The readings are too old to act on.
    #[error("reading the ledger took too long; retry")]
    TooSlow,
    /// The ledger could not be read.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The bucket could not be read or corrected.
    #[error(transparent)]
    Bucket(#[from] CorrectionError),
}

/// Compares a bucket of `limit` with the ledger, and corrects it unless the request is a dry run.
///
/// # Errors
/// See [`ReconcileError`].
pub async fn reconcile(
    proxy: &LlmProxy,
    limit: &Limit,
    bucket: (Option<&Region>, &BucketName),
    request: &ReconcileRequest,
) -> Result<ReconcileAnswer, ReconcileError> {
    let mut total = reconcile_once(proxy, limit, bucket, request).await?;

    // A reading omits any debt beyond the capacity, which shows once units are freed.
    let mut last = total.clone();
    for _ in 1..MAX_ROUNDS {
        if request.dry_run || last.freed == 0 || last.used < limit.algorithm.capacity() {
            break;
        }
        last = reconcile_once(proxy, limit, bucket, request).await?;
        (total.freed, total.lost) = (total.freed + last.freed, last.lost);
    }
    Ok(total)
}

async fn reconcile_once(
    proxy: &LlmProxy,
    limit: &Limit,
    bucket: (Option<&Region>, &BucketName),
    request: &ReconcileRequest,
) -> Result<ReconcileAnswer, ReconcileError> {
    let node = proxy.api_service().node();
    let now_ms = node.agreed_wall_ms().unwrap_or_else(|| node.wall_ms());
    let mut view = LedgerView::new(limit, &node.limits(), bucket.1, now_ms)?;
    let usage = node.measure_budget(bucket).await?;
    let reconciling = async {
        let history = node.read_audit(|entries| BucketHistory::read(entries, (limit, bucket.1), view.since_ms));
        view.narrow(history);
        let BudgetUsage { used, held, .. } = usage;
        let Spend { most: ledger, least, is_exact } = view.total(&proxy.ledger().report(&view.query).await?, used);
        let added_by_operators = history.freed.min(0).unsigned_abs();
        let unexplained = used.saturating_sub(ledger.saturating_add(held));
        let lost = if request.free_lost { 0 } else { unexplained.saturating_sub(added_by_operators) };
        let (correction, expected) = plan(used, held + lost, ledger, least.min(limit.algorithm.capacity())).unzip();
        let effect = match correction.filter(|_| !request.dry_run) {
            Some(_) if !usage.is_exclusive() => return Err(ReconcileError::TooSlow),
            Some(correction) => node.correct_bucket(bucket, correction, Some(ledger)).await?,
            None => expected.unwrap_or_default(),
        };
        let (unit, freed, charged) = (limit.unit.to_string(), effect.returned, effect.charged);
        Ok(ReconcileAnswer { unit, used, ledger, is_exact, in_flight: held, lost, freed, charged })
    };

    // An unconfirmed correction may still arrive, so the next measurement must wait.
    let result = reconciling.await;
    if !matches!(result, Err(ReconcileError::Bucket(CorrectionError::Unconfirmed))) {
        node.end_measurement(usage).await;
    }
    result
}

/// Returns the correction and its expected effect, or `None` if the usage is plausible. It is raised to at most `least`.
fn plan(used: u64, held: u64, ledger: u64, least: u64) -> Option<(Correction, Settled)> {
    let most = ledger.saturating_add(held);
    if used > most {
        Some((
            Correction::Subtract { units: used - most, floor: ledger },
            Settled { returned: used - most, charged: 0 },
        ))
    } else if used.saturating_add(held) < least {
        Some((Correction::RaiseTo(least), Settled { returned: 0, charged: least - used }))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_usage_that_neither_the_ledger_nor_a_live_call_explains_is_corrected() {
        for (claim, (used, held, ledger, least), expected) in [
            ("crashed calls", (192, 0, 0, 0), Some(Correction::Subtract { units: 192, floor: 0 })),
            ("beside live ones", (192, 40, 2, 2), Some(Correction::Subtract { units: 150, floor: 2 })),
            ("only live calls", (42, 40, 2, 2), None),
            ("a call that ended after the first reading", (2, 40, 5, 5), None),
            ("lost usage", (0, 0, 50, 50), Some(Correction::RaiseTo(50))),
            ("spend beyond a lowered budget", (0, 0, 500, 200), Some(Correction::RaiseTo(200))),
            ("an exhausted budget", (200, 0, 500, 200), None),
            ("spend of other buckets", (0, 0, 50, 0), None),
        ] {
            assert_eq!(plan(used, held, ledger, least).map(|(correction, _)| correction), expected, "{claim}");
        }
    }
}
