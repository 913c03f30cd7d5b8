//! State shared between callers and the receiver task.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::waiting::{Waiting, WaitingCall};
use super::{CallError, CallsOptions};
use crate::message::{CallId, Kind, MESSAGE_HEADER_BYTES, Message};
use crate::{NodeId, Transport};

pub(super) struct Shared {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) incarnation: u64,
    pub(super) options: CallsOptions,
    waiting: Mutex<Waiting>,
    last_heard: Mutex<BTreeMap<NodeId, Instant>>,
}

/// A guard that unregisters a pending call on drop, so that cancelled calls do not leak.
pub(super) struct Registered {
    pub(super) call: CallId,
    shared: Arc<Shared>,
}

impl Drop for Registered {
    fn drop(&mut self) {
        drop(self.shared.waiting().remove(self.call.number));
    }
}

impl Shared {
    pub(super) fn new(transport: Arc<dyn Transport>, incarnation: u64, options: CallsOptions) -> Self {
        Self { transport, incarnation, options, waiting: Mutex::default(), last_heard: Mutex::default() }
    }

    pub(super) fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    pub(super) fn last_heard(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.last_heard.lock()
    }

    pub(super) fn max_body_bytes(&self) -> usize {
        self.transport.max_frame_bytes().saturating_sub(MESSAGE_HEADER_BYTES)
    }

    pub(super) fn register(
        self: &Arc<Self>,
        to: NodeId,
    ) -> Result<(Registered, oneshot::Receiver<Result<Bytes, CallError>>), CallError> {
        let (answer, receiver) = oneshot::channel();
        let number = self.waiting().add(WaitingCall { to, answer }, self.options.outstanding_per_peer)?;
        let call = CallId { incarnation: self.incarnation, number };
        Ok((Registered { call, shared: Arc::clone(self) }, receiver))
    }

    /// Delivers a response to its pending call. Ignores it if the call is not pending, belongs to an earlier run, or
    /// targeted a different node.
    pub(super) fn answer(&self, from: NodeId, call: CallId, answer: Result<Bytes, CallError>) {
        if call.incarnation != self.incarnation {
            return;
        }
        let waiting_call = self.waiting().take(call.number, from);
        if let Some(waiting_call) = waiting_call {
            // The caller may have cancelled or timed out.
            drop(waiting_call.answer.send(answer));
        }
    }

    pub(super) fn reply(&self, to: NodeId, call: CallId, answer: Bytes) {
        let message = if answer.len() > self.max_body_bytes() {
            Message { kind: Kind::AnswerTooLarge, call, body: Bytes::new() }
        } else {
            Message { kind: Kind::Answer, call, body: answer }
        };
        self.transport.send(to, message.encode());
    }
}
