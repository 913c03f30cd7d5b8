//! Cancels a shard request when its caller stops waiting, because the client disconnected or the router retries
//! elsewhere.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use tollgate_limiter::{BucketId, ShardId};
use tollgate_peers::messaging::outbox::Outbox;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_shard::{BucketResult, Requester, ShardRequest, ShardResponse};

/// The pending response to a shard request.
///
/// Dropping it early cancels the request, which frees its queue position immediately. The units of an unread response
/// are refunded immediately too.
pub struct PendingResponse<'a, T: TryFrom<ShardResponse>> {
    receiver: oneshot::Receiver<ShardResponse>,
    destination: Destination<'a>,
    /// The bucket at which the request may wait; `None` if the request must complete even without a caller.
    waits_at: Option<BucketId>,
    has_response: bool,
    kind: PhantomData<fn() -> T>,
}

/// Destination of a request.
pub enum Destination<'a> {
    /// The bucket actor of this node.
    Local(&'a Inbox),
    /// Another node, which knows the request by its number.
    Remote { outbox: Arc<Outbox>, shard: ShardId, number: u64 },
}

impl Destination<'_> {
    fn requester(&self) -> Requester {
        match self {
            Self::Local(_) => Requester::Local,
            Self::Remote { outbox, number, .. } => outbox.requester(*number),
        }
    }

    fn send(&self, request: ShardRequest) {
        match self {
            Self::Local(inbox) => inbox.send_one_way(request),
            Self::Remote { outbox, shard, .. } => outbox.send_one_way(*shard, request),
        }
    }
}

impl<'a, T: TryFrom<ShardResponse>> PendingResponse<'a, T> {
    pub fn new(
        receiver: oneshot::Receiver<ShardResponse>,
        destination: Destination<'a>,
        waits_at: Option<BucketId>,
    ) -> Self {
        Self { receiver, destination, waits_at, has_response: false, kind: PhantomData }
    }
}

impl<T: TryFrom<ShardResponse>> PendingResponse<'_, T> {
    /// Sends a keepalive for a forwarded request. The leader drops waiting requests whose keepalives stop.
    pub fn send_keepalive(&self) {
        if let (Destination::Remote { outbox, shard, number }, Some(bucket)) = (&self.destination, self.waits_at) {
            outbox.send_keepalive(*shard, *number, bucket);
        }
    }
}

impl<T: TryFrom<ShardResponse>> Future for PendingResponse<'_, T> {
    /// `None` if no response will arrive.
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let polled = Pin::new(&mut self.receiver).poll(context);
        self.has_response |= polled.is_ready();

        // Treat a response of the wrong type as missing.
        polled.map(|response| T::try_from(response.ok()?).ok())
    }
}

impl<T: TryFrom<ShardResponse>> Drop for PendingResponse<'_, T> {
    fn drop(&mut self) {
        if self.has_response {
            return;
        }

        // After this, delivery fails and the sender must undo the response.
        self.receiver.close();
        match (self.receiver.try_recv(), self.waits_at) {
            (Ok(unread), _) => {
                unread.results().iter().filter_map(BucketResult::undo).for_each(|undo| self.destination.send(undo))
            }
            (Err(_), Some(bucket)) => {
                self.destination.send(ShardRequest::Departed(bucket, self.destination.requester()))
            }
            (Err(_), None) => {}
        }
    }
}
