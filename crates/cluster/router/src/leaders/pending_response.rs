//! Cancels a shard request when its caller stops waiting, because the client disconnected or the router retries
//! elsewhere.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use tollgate_limiter::{BucketId, ShardId};
use tollgate_peers::peers::outbox::Outbox;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_shard::{Answer, Requester, ShardRequest, ShardResponse};

/// The pending response to a shard request.
///
/// Dropping it early cancels the request, which frees its queue position immediately. The units of an unread response
/// are refunded immediately too.
pub struct AwaitedAnswer<'a, T: TryFrom<ShardResponse>> {
    receiver: oneshot::Receiver<ShardResponse>,
    asked: AskedOf<'a>,
    /// The bucket at which the request may wait; `None` if the request must complete even without a caller.
    waits_at: Option<BucketId>,
    is_answered: bool,
    kind: PhantomData<fn() -> T>,
}

/// Destination of a request.
pub enum AskedOf<'a> {
    /// To the bucket actor of this node.
    Here(&'a Inbox),
    /// To another node, which knows the request by its number.
    There { outbox: Arc<Outbox>, shard: ShardId, number: u64 },
}

impl AskedOf<'_> {
    fn asker(&self) -> Requester {
        match self {
            Self::Here(_) => Requester::Local,
            Self::There { outbox, number, .. } => outbox.asker(*number),
        }
    }

    fn tell(&self, request: ShardRequest) {
        match self {
            Self::Here(inbox) => inbox.tell(request),
            Self::There { outbox, shard, .. } => outbox.tell(*shard, request),
        }
    }
}

impl<'a, T: TryFrom<ShardResponse>> AwaitedAnswer<'a, T> {
    pub fn new(receiver: oneshot::Receiver<ShardResponse>, asked: AskedOf<'a>, waits_at: Option<BucketId>) -> Self {
        Self { receiver, asked, waits_at, is_answered: false, kind: PhantomData }
    }
}

impl<T: TryFrom<ShardResponse>> AwaitedAnswer<'_, T> {
    /// Sends a heartbeat for a forwarded request. The leader drops waiting requests whose heartbeats stop.
    pub fn keep_waiting(&self) {
        if let (AskedOf::There { outbox, shard, number }, Some(bucket)) = (&self.asked, self.waits_at) {
            outbox.still_waits(*shard, *number, bucket);
        }
    }
}

impl<T: TryFrom<ShardResponse>> Future for AwaitedAnswer<'_, T> {
    /// `None` if no response will arrive.
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let answer = Pin::new(&mut self.receiver).poll(context);
        self.is_answered |= answer.is_ready();

        // Treat a response of the wrong type as missing.
        answer.map(|response| T::try_from(response.ok()?).ok())
    }
}

impl<T: TryFrom<ShardResponse>> Drop for AwaitedAnswer<'_, T> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }

        // After this, delivery fails and the sender must undo the response.
        self.receiver.close();
        match (self.receiver.try_recv(), self.waits_at) {
            (Ok(unread), _) => unread.answers().iter().filter_map(Answer::undo).for_each(|undo| self.asked.tell(undo)),
            (Err(_), Some(bucket)) => self.asked.tell(ShardRequest::Departed(bucket, self.asked.asker())),
            (Err(_), None) => {}
        }
    }
}
