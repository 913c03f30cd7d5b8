//! Where the responses of bucket actors go.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::oneshot;
use tollgate_shard::{Answer, Requester, ShardResponse, Waiter};

use crate::peers::outbox::ReturnAddress;
use crate::shard::batch_reply::BatchSlot;

/// The way back of a response. Its request counts as under way until the response is sent or dropped.
#[derive(Debug)]
pub struct Reply {
    to: Destination,
    /// `None` for a request about one that is counted already.
    _under_way: Option<UnderWay>,
}

/// Where a response is waited for.
#[derive(Debug)]
enum Destination {
    /// In a task of this node.
    Here(oneshot::Sender<ShardResponse>),
    /// In a task of this node that waits for a batch.
    Batch(BatchSlot),
    /// At another node.
    There(ReturnAddress),
}

impl Reply {
    /// The way to another node.
    pub fn there(address: ReturnAddress, under_way: Option<UnderWay>) -> Self {
        Self { to: Destination::There(address), _under_way: under_way }
    }

    /// Sends a response of which nothing is lost if nobody waits for it any more.
    pub fn send(self, response: impl Into<ShardResponse>) {
        self.deliver(response);
    }

    /// Sends the response. Returns an answer that may have given units and for which nobody waits any more. Another node gives back
    /// itself what it does not want, so of its requests only those are returned whose answer cannot reach it.
    pub fn deliver(self, response: impl Into<ShardResponse>) -> Option<Answer> {
        let unwanted = match self.to {
            Destination::Here(sender) => sender.send(response.into()).err(),
            Destination::Batch(slot) => slot.fill(response.into()),
            Destination::There(address) if address.is_reachable() => {
                address.send(response.into());
                None
            }
            Destination::There(_) => Some(response.into()),
        };

        // Only units can be given to nobody.
        match unwanted {
            Some(ShardResponse::Acquired(answer)) => Some(answer),
            Some(ShardResponse::Confirmed(_) | ShardResponse::Settled(_) | ShardResponse::Done(_)) | None => None,
        }
    }
}

impl Waiter for Reply {
    fn requester(&self) -> Requester {
        match &self.to {
            Destination::Here(_) | Destination::Batch(_) => Requester::Local,
            Destination::There(address) => {
                Requester::Remote { incarnation: address.incarnation, number: address.number }
            }
        }
    }

    fn is_gone(&self) -> bool {
        match &self.to {
            Destination::Here(sender) => sender.is_closed(),
            Destination::Batch(slot) => slot.is_abandoned(),
            Destination::There(_) => false,
        }
    }
}

/// A request that is under way.
#[derive(Debug)]
pub struct UnderWay(Arc<AtomicUsize>);

impl Drop for UnderWay {
    fn drop(&mut self) {
        let before = self.0.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "more requests have ended than began");
    }
}

/// Counts requests under way, and refuses those beyond a bound.
#[derive(Debug, Default)]
pub struct Admission(Arc<AtomicUsize>);

impl Admission {
    /// Number of requests under way.
    pub fn under_way(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// A place for one request, unless `most` are taken.
    pub fn admit(&self, most: usize) -> Option<UnderWay> {
        if self.0.fetch_add(1, Ordering::Relaxed) >= most {
            self.0.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        Some(UnderWay(Arc::clone(&self.0)))
    }

    /// The way back to a task of this node, and where the response will be.
    pub fn here(&self, most: usize) -> Result<(Reply, oneshot::Receiver<ShardResponse>), Overloaded> {
        let under_way = self.admit(most).ok_or(Overloaded)?;
        let (sender, receiver) = oneshot::channel();
        Ok((Reply { to: Destination::Here(sender), _under_way: Some(under_way) }, receiver))
    }

    /// The way back to a batch of this node; `None` if as many as `most` are under way, which the batch is told.
    pub fn batch(&self, slot: BatchSlot, most: usize) -> Option<Reply> {
        match self.admit(most) {
            Some(under_way) => Some(Reply { to: Destination::Batch(slot), _under_way: Some(under_way) }),
            None => {
                slot.fill(Answer::OVERLOADED.into());
                None
            }
        }
    }
}

/// As many requests are under way as may be.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("too many requests are in flight to this shard or its node")]
pub struct Overloaded;
