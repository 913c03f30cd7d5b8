//! Answers that are awaited by somebody who may depart: a client that closes its connection, or a router that asks elsewhere.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use tollgate_limiter::{BucketId, ShardId};
use tollgate_peers::peers::outbox::Outbox;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_shard::{Requester, ShardRequest, ShardResponse};

/// The answer to a request for units, or to anything else that was asked of a shard.
///
/// Dropped before the answer has come, it tells the shard that its asker has departed, which frees the place in the queue at once. Units
/// of an answer that nobody has read go back at once, too.
pub struct AwaitedAnswer<'a, T: TryFrom<ShardResponse>> {
    receiver: oneshot::Receiver<ShardResponse>,
    asked: AskedOf<'a>,
    /// The bucket at which the request may wait; `None` for one that is to be done though nobody waits for its answer.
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
    /// Tells another node that the answer is still waited for; it drops a request that it does not hear of.
    pub fn keep_waiting(&self) {
        if let (AskedOf::There { outbox, shard, number }, Some(bucket)) = (&self.asked, self.waits_at) {
            outbox.still_waits(*shard, *number, bucket);
        }
    }
}

impl<T: TryFrom<ShardResponse>> Future for AwaitedAnswer<'_, T> {
    /// `None` when there will be no answer.
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let answer = Pin::new(&mut self.receiver).poll(context);
        self.is_answered |= answer.is_ready();

        // A response to another kind of request is none.
        answer.map(|response| T::try_from(response.ok()?).ok())
    }
}

impl<T: TryFrom<ShardResponse>> Drop for AwaitedAnswer<'_, T> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }

        // From here on an answer goes back to who sends it.
        self.receiver.close();
        let unnoticed = self.receiver.try_recv().ok();
        let request = match (unnoticed, self.waits_at) {
            (Some(ShardResponse::Acquired(answer)), _) => answer.undo(),
            (None, Some(bucket)) => Some(ShardRequest::Departed(bucket, self.asked.asker())),
            (Some(ShardResponse::Confirmed(_) | ShardResponse::Settled(_) | ShardResponse::Done(_)), _)
            | (None, None) => None,
        };

        request.into_iter().for_each(|request| self.asked.tell(request));
    }
}
