//! Requests on their way to a bucket actor.

use std::sync::Arc;

use tokio::sync::oneshot;
use tollgate_shard::{Answer, MAX_QUEUED, ShardCall, ShardRequest, ShardResponse};

use crate::peers::outbox::ReturnAddress;
use crate::peers::queue_fill::QueueFill;
use crate::shard::batch_reply::BatchSlot;
use crate::shard::reply::{Admission, Overloaded, Reply};
use crate::sync::{ArcSwapOption, AtomicU64, AtomicUsize, Mutex, Ordering};
use crate::wake::Wake;

/// The most requests of one shard that may be under way at once, queued ones among them. Beyond it a request is refused at
/// once, so that an overload shows as refusals and not as memory and delay.
const MAX_UNDER_WAY: usize = 16_384;

/// Length of the queue from which on refunds that nobody waits for are dropped: their units stay spent. So is all that other nodes only tell, as
/// if the network had lost it. The rest ends a hold or a wait of a request that is counted.
const MAX_WAITING: usize = 4 * MAX_UNDER_WAY;

/// The queue in front of one shard's bucket actor. All that waits goes to the actor as one message.
#[derive(Default)]
pub struct Inbox {
    queue: Mutex<Vec<ShardCall<Reply>>>,
    /// The length of the queue, written under its lock.
    length: AtomicUsize,
    /// Wakes the actor; `None` while there is none.
    actor: ArcSwapOption<Wake>,
    under_way: Admission,
    /// Number of invalidations of remote denials since the node started.
    invalidations: AtomicU64,
    /// Length of the longest queue that a request has joined at a bucket since this was read last.
    longest_queue: AtomicUsize,
    /// Length of the longest queue at a bucket when the actor last looked.
    standing_queue: AtomicUsize,
}

impl Inbox {
    /// Sends the actor a request and returns where its response will be.
    pub fn ask(&self, request: ShardRequest) -> Result<oneshot::Receiver<ShardResponse>, Overloaded> {
        let (reply, receiver) = self.under_way.here(MAX_UNDER_WAY)?;
        self.push(ShardCall { request, waiter: Some(reply) });
        Ok(receiver)
    }

    /// Sends the actor a request of a batch.
    pub fn ask_in(&self, request: ShardRequest, slot: BatchSlot) {
        if let Some(waiter) = self.under_way.batch(slot, MAX_UNDER_WAY) {
            self.push(ShardCall { request, waiter: Some(waiter) });
        }
    }

    /// Sends the actor requests of another node. One too many is answered at once.
    pub fn ask_all_for(&self, requests: Vec<(ReturnAddress, ShardRequest)>) {
        self.push_all(
            requests.into_iter().filter_map(|(address, request)| self.remote_call(address, request)).collect(),
        );
    }

    /// Another node's request with its way back; `None` if it is refused.
    fn remote_call(&self, address: ReturnAddress, request: ShardRequest) -> Option<ShardCall<Reply>> {
        let Some(refusal) = request.unprocessed(Answer::OVERLOADED) else {
            return self.has_room().then_some(ShardCall { request, waiter: None });
        };

        let under_way = match request {
            // It is about a request that is counted already.
            ShardRequest::StillWaits(_) if self.has_room() => None,
            ShardRequest::StillWaits(_) => return None,
            _ => match self.under_way.admit(MAX_UNDER_WAY) {
                None => {
                    address.send(refusal);
                    return None;
                }
                admitted => admitted,
            },
        };

        Some(ShardCall { request, waiter: Some(Reply::there(address, under_way)) })
    }

    /// Sends the actor a request to which nobody waits for a response.
    pub fn tell(&self, request: ShardRequest) {
        if !matches!(request, ShardRequest::GiveBack(_)) || self.has_room() {
            self.push(ShardCall { request, waiter: None });
        }
    }

    fn has_room(&self) -> bool {
        self.queue.lock().len() < MAX_WAITING
    }

    /// A request had to wait at its bucket behind so many others.
    pub fn note_queue(&self, length: usize) {
        self.longest_queue.fetch_max(length, Ordering::Relaxed);
    }

    /// Sets the number of requests that wait at the bucket with the longest queue, whether or not others come.
    pub fn set_standing_queue(&self, length: usize) {
        self.standing_queue.store(length, Ordering::Relaxed);
    }

    /// Fill of the shard's queues: the requests under way, and those that wait at one bucket or did since this was read last.
    pub fn fills(&self) -> [QueueFill; 2] {
        let standing = self.standing_queue.load(Ordering::Relaxed);
        let longest = self.longest_queue.swap(0, Ordering::Relaxed).max(standing);
        [QueueFill::new(self.under_way.under_way(), MAX_UNDER_WAY), QueueFill::new(longest, MAX_QUEUED)]
    }

    /// Counts another invalidation of what other nodes remember to be denied, and returns its number.
    pub fn invalidate(&self) -> u64 {
        self.invalidations.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Number of invalidations so far.
    pub fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::Relaxed)
    }

    /// Takes all that waits.
    pub fn drain(&self) -> Vec<ShardCall<Reply>> {
        let mut queue = self.queue.lock();
        self.length.store(0, Ordering::Release);
        std::mem::take(&mut *queue)
    }

    /// Returns whether nothing waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.length.load(Ordering::Acquire) == 0
    }

    /// From here on an actor is woken when something comes; `None` when the shard has none.
    pub fn serve(&self, actor: Option<Wake>) {
        self.actor.store(actor.map(Arc::new));
    }

    /// True if an actor answers here.
    pub fn is_served(&self) -> bool {
        self.actor.load().is_some()
    }

    fn push(&self, call: ShardCall<Reply>) {
        self.add(|queue| queue.push(call));
    }

    fn push_all(&self, mut calls: Vec<ShardCall<Reply>>) {
        if !calls.is_empty() {
            // The actor has mostly taken all that was there, with its memory.
            self.add(|queue| if queue.is_empty() { *queue = calls } else { queue.append(&mut calls) });
        }
    }

    fn add(&self, add: impl FnOnce(&mut Vec<ShardCall<Reply>>)) {
        let was_empty = {
            let mut queue = self.queue.lock();
            let was_empty = queue.is_empty();
            add(&mut queue);
            self.length.store(queue.len(), Ordering::Release);
            was_empty
        };
        match self.actor.load().as_deref() {
            // An actor that is just ending leaves the work here, for whoever takes its place to find.
            Some(wake) if was_empty => wake(),
            Some(_) => {}
            None => self.refuse(),
        }
    }

    /// Answers all that waits that nobody leads the shard here.
    pub fn refuse(&self) {
        let unprocessed = self.drain().into_iter().filter_map(|call| call.unprocessed(Answer::UNAVAILABLE));
        unprocessed.for_each(|(reply, response)| reply.send(response));
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Key, Receipt};
    use tollgate_shard::HoldId;

    use super::*;

    #[test]
    fn a_full_inbox_drops_refunds_and_takes_the_end_of_a_hold() {
        let inbox = Inbox::default();
        inbox.serve(Some(Box::new(|| ())));
        (0..2 * MAX_WAITING).for_each(|_| inbox.tell(ShardRequest::GiveBack(Receipt::of_nothing(Key::from_bits(1)))));
        inbox.tell(ShardRequest::Confirm(HoldId { incarnation: 1, number: 1 }));
        assert_eq!(inbox.drain().len(), MAX_WAITING + 1);
    }
}
