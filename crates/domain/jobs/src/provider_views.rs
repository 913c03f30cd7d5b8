//! Reads the state of provider batches.

use tollgate_kv::{Read, StoreError};

use crate::ids::{BatchId, MessageId};
use crate::provider_batch::{FoundProviderBatch, ProviderPhase};
use crate::tables::{MEMBERS, PROGRESS, PROVIDER_BATCHES};

/// Returns whether a message has joined a provider batch under this lease.
pub(crate) fn is_member(store: &dyn Read, message: MessageId, lease: u64) -> Result<bool, StoreError> {
    for (id, _) in PROVIDER_BATCHES.page(store, &message.batch, None, usize::MAX)? {
        if MEMBERS.get(store, &(id, message.index))?.is_some_and(|member| member.lease == lease) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists all provider batches that a node must act on.
pub(crate) fn list(store: &dyn Read) -> Result<Vec<FoundProviderBatch>, StoreError> {
    let mut found = Vec::new();
    for (id, batch) in PROVIDER_BATCHES.page(store, &(), None, usize::MAX)? {
        if !matches!(batch.phase, ProviderPhase::Filling | ProviderPhase::Finished) {
            let progress = PROGRESS.get(store, &id.batch)?;
            let is_unwanted = progress.is_none_or(|progress| progress.closed.is_some() || progress.leased == 0);
            found.push(FoundProviderBatch { id, batch, is_unwanted });
        }
    }
    Ok(found)
}

/// Explains what a batch's provider batches wait for, a problem first. Returns `None` if it has none.
pub(crate) fn waiting_reason(store: &dyn Read, batch: BatchId) -> Result<Option<String>, StoreError> {
    let own = PROVIDER_BATCHES.page(store, &batch, None, usize::MAX)?;
    if let Some((_, troubled)) = own.iter().find(|(_, batch)| !batch.problem.is_empty()) {
        return Ok(Some(troubled.problem.clone()));
    }
    let mut running = own.iter().filter_map(|(_, batch)| match &batch.phase {
        ProviderPhase::Running(id) => Some(id),
        _ => None,
    });
    Ok(running.next().map(|first| match running.count() {
        0 => format!("waiting for the provider's batch {first}"),
        more => format!("waiting for the provider's batch {first} and {more} more"),
    }))
}
