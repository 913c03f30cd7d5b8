//! Tracks calls that are waiting for a response.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::CallError;
use crate::NodeId;

/// This process's pending calls, indexed by call number.
#[derive(Default)]
pub(super) struct Waiting {
    next_number: u64,
    calls: BTreeMap<u64, WaitingCall>,
    per_peer: BTreeMap<NodeId, usize>,
    /// Set once no more responses can arrive.
    is_closed: bool,
}

/// A pending call.
pub(super) struct WaitingCall {
    /// The node that was called.
    pub(super) to: NodeId,
    /// The response channel.
    pub(super) answer: oneshot::Sender<Result<Bytes, CallError>>,
}

impl Waiting {
    /// Registers a call and returns its number. Fails if `limit` calls to the node are already in flight.
    pub(super) fn add(&mut self, waiting_call: WaitingCall, limit: usize) -> Result<u64, CallError> {
        if self.is_closed {
            return Err(CallError::Closed);
        }

        let to = waiting_call.to;
        let outstanding = self.per_peer.entry(to).or_default();

        // The limit is per peer, so that an unresponsive peer cannot block calls to the others.
        if *outstanding >= limit {
            return Err(CallError::TooManyOutstanding { to, limit });
        }

        *outstanding += 1;
        let number = self.next_number;
        self.next_number += 1;
        self.calls.insert(number, waiting_call);
        Ok(number)
    }

    /// Removes and returns the call, if it is pending and was sent to `from`.
    pub(super) fn take(&mut self, number: u64, from: NodeId) -> Option<WaitingCall> {
        let is_awaited = self.calls.get(&number).is_some_and(|waiting_call| waiting_call.to == from);
        is_awaited.then(|| self.remove(number)).flatten()
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<WaitingCall> {
        let removed = self.calls.remove(&number)?;

        // Retain the entry at zero: there is only one per node, and it is soon reused.
        if let Some(outstanding) = self.per_peer.get_mut(&removed.to) {
            *outstanding -= 1;
        }
        Some(removed)
    }

    pub(super) fn outstanding(&self, to: NodeId) -> usize {
        self.per_peer.get(&to).copied().unwrap_or_default()
    }

    /// Fails all pending and future calls.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.per_peer.clear();
        self.calls.clear();
    }
}
