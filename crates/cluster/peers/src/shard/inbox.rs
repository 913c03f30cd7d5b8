//! The bounded request queue of a shard's bucket actor.
//!
//! # Invariants
//!
//! - The requests in flight are bounded. Further ones are rejected immediately.
//! - A request that enters an empty queue wakes the actor. Without an actor, it is rejected as unavailable.
//! - A refund that no leader has processed is passed on. It has one owner at a time, so it applies at most once.
//! - A full queue drops refunds, keepalives and peers' one-way requests. It accepts all other local messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;
use tollgate_limiter::Receipt;
use tollgate_shard::{BucketResult, HoldId, MAX_QUEUED, ShardCall, ShardRequest, ShardResponse};

use crate::messaging::outbox::ReturnAddress;
use crate::messaging::queue_fill::QueueFill;
use crate::shard::reply::{InFlightCounter, Overloaded, Reply};
use crate::sync::{ArcSwapOption, AtomicBool, AtomicU64, AtomicUsize, Mutex, Ordering};
use crate::wake::Wake;

/// Maximum requests in flight per shard, including queued ones. Further requests are rejected immediately, so overload
/// does not increase memory use and latency.
const MAX_IN_FLIGHT: usize = 16_384;

/// Queue length at which one-way refunds are dropped, leaving their units spent. One-way requests from peers are
/// dropped too, like network loss. Other messages are bounded, because each ends the hold or wait of an admitted
/// request.
const MAX_QUEUE_LENGTH: usize = 4 * MAX_IN_FLIGHT;

/// Takes a refund that has found no leader on this node. It must not block.
pub type StrayRefunds = Box<dyn Fn(Receipt) + Send + Sync>;

/// The request queue of one shard's bucket actor, which drains it unless the sending thread does.
#[derive(Default)]
pub struct Inbox {
    queue: Mutex<Vec<ShardCall<Reply>>>,
    /// The length of the queue, written under its lock.
    length: AtomicUsize,
    /// Wakes the actor; `None` while there is none.
    actor: ArcSwapOption<Wake>,
    /// Whether `actor` is set. Routing reads it several times for each request.
    is_served: AtomicBool,
    stray_refunds: ArcSwapOption<StrayRefunds>,
    /// The holds that were confirmed just before this node handed the shard over. Their routers may still release them.
    confirmed_holds: Mutex<BTreeMap<HoldId, Receipt>>,
    in_flight: InFlightCounter,
    /// Number of invalidations of remote denials since the node started.
    invalidations: AtomicU64,
    /// The peak length of any bucket's queue since the last read.
    longest_queue: AtomicUsize,
    /// The length of the longest bucket queue at the actor's last check.
    standing_queue: AtomicUsize,
}

impl Inbox {
    /// Queues a request and returns its response channel.
    pub fn request(&self, request: ShardRequest) -> Result<oneshot::Receiver<ShardResponse>, Overloaded> {
        let (reply, receiver) = self.in_flight.admit_local(MAX_IN_FLIGHT)?;
        self.push(ShardCall { request, waiter: Some(reply) });
        Ok(receiver)
    }

    /// Returns a reply handle for a thread that has decided requests itself, and counts it as in flight.
    pub fn reply_handle(&self) -> Result<(Reply, oneshot::Receiver<ShardResponse>), Overloaded> {
        self.in_flight.admit_local(MAX_IN_FLIGHT)
    }

    /// Queues forwarded requests. Those over the limit are rejected immediately.
    pub fn push_forwarded(&self, requests: Vec<(ReturnAddress, ShardRequest)>) {
        self.push_all(
            requests.into_iter().filter_map(|(address, request)| self.remote_call(address, request)).collect(),
        );
    }

    /// Pairs a forwarded request with its reply handle. Returns `None` if it is rejected.
    fn remote_call(&self, address: ReturnAddress, request: ShardRequest) -> Option<ShardCall<Reply>> {
        let Some(rejection) = request.unprocessed(BucketResult::OVERLOADED) else {
            return self.has_capacity().then_some(ShardCall { request, waiter: None });
        };

        let in_flight = match request {
            // A keepalive refers to a request that is already counted.
            ShardRequest::StillWaits(_) if self.has_capacity() => None,
            ShardRequest::StillWaits(_) => return None,
            _ => match self.in_flight.admit(MAX_IN_FLIGHT) {
                None => {
                    address.send(rejection);
                    return None;
                }
                admitted => admitted,
            },
        };

        Some(ShardCall { request, waiter: Some(Reply::remote(address, in_flight)) })
    }

    /// Queues a one-way request.
    pub fn send_one_way(&self, request: ShardRequest) {
        if !matches!(request, ShardRequest::Refund(_)) || self.has_capacity() {
            self.push(ShardCall { request, waiter: None });
        }
    }

    fn has_capacity(&self) -> bool {
        self.queue.lock().len() < MAX_QUEUE_LENGTH
    }

    /// Records that a request queued at its bucket behind `length` others.
    pub fn note_queue(&self, length: usize) {
        self.longest_queue.fetch_max(length, Ordering::Relaxed);
    }

    /// Sets the current length of the longest bucket queue, so that it is reported even without new arrivals.
    pub fn set_standing_queue(&self, length: usize) {
        self.standing_queue.store(length, Ordering::Relaxed);
    }

    /// Returns two fill levels: requests in flight, and the longest bucket queue since the last call.
    pub fn fills(&self) -> [QueueFill; 2] {
        let standing = self.standing_queue.load(Ordering::Relaxed);
        let longest = self.longest_queue.swap(0, Ordering::Relaxed).max(standing);
        [QueueFill::new(self.in_flight.count(), MAX_IN_FLIGHT), QueueFill::new(longest, MAX_QUEUED)]
    }

    /// Returns the next sequence number for an invalidation of peers' cached denials.
    pub fn invalidate(&self) -> u64 {
        self.invalidations.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Number of invalidations so far.
    pub fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::Relaxed)
    }

    /// Takes all queued requests.
    pub fn drain(&self) -> Vec<ShardCall<Reply>> {
        let mut queue = self.queue.lock();
        self.length.store(0, Ordering::Release);
        std::mem::take(&mut *queue)
    }

    /// Returns whether the queue is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.length.load(Ordering::Acquire) == 0
    }

    /// Sets the callback that has the queue drained when a request arrives, or `None` if the shard has no actor.
    pub fn serve(&self, actor: Option<Wake>) {
        let is_served = actor.is_some();
        self.actor.store(actor.map(Arc::new));
        self.is_served.store(is_served, Ordering::Release);
    }

    /// Returns whether an actor serves this inbox.
    #[inline]
    pub fn is_served(&self) -> bool {
        self.is_served.load(Ordering::Acquire)
    }

    fn push(&self, call: ShardCall<Reply>) {
        self.add(|queue| queue.push(call));
    }

    fn push_all(&self, mut calls: Vec<ShardCall<Reply>>) {
        if !calls.is_empty() {
            // The actor has usually taken the queue and its allocation, so reuse that of `calls`.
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
            // An actor that is stopping leaves the requests queued for its successor.
            Some(wake) if was_empty => wake(),
            Some(_) => {}
            None => self.reject_all(),
        }
    }

    /// Sets the callback that passes rejected refunds on to the shard's leader.
    pub fn pass_refunds_to(&self, stray_refunds: StrayRefunds) {
        self.stray_refunds.store(Some(Arc::new(stray_refunds)));
    }

    /// Replaces the confirmed holds whose release is passed on as a refund.
    pub fn set_confirmed_holds(&self, holds: BTreeMap<HoldId, Receipt>) {
        *self.confirmed_holds.lock() = holds;
    }

    /// Rejects all queued requests as unavailable, because this node does not lead the shard.
    pub fn reject_all(&self) {
        self.drain().into_iter().for_each(|call| self.reject(call));
    }

    /// Rejects a request that no leader has processed.
    pub fn reject(&self, call: ShardCall<Reply>) {
        let refund = match call.request {
            ShardRequest::Refund(receipt) => Some(receipt),
            ShardRequest::Release(hold) => self.confirmed_holds.lock().remove(&hold),
            _ => None,
        };
        if let Some(receipt) = refund {
            self.stray_refunds.load().as_deref().inspect(|pass_on| pass_on(receipt));
        } else if let Some((reply, response)) = call.unprocessed(BucketResult::UNAVAILABLE) {
            reply.send(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::Key;

    use super::*;

    #[test]
    fn a_full_inbox_drops_refunds_but_accepts_confirmations() {
        let inbox = Inbox::default();
        inbox.serve(Some(Box::new(|| ())));
        (0..2 * MAX_QUEUE_LENGTH)
            .for_each(|_| inbox.send_one_way(ShardRequest::Refund(Receipt::of_nothing(Key::from_bits(1)))));
        inbox.send_one_way(ShardRequest::Confirm(HoldId { incarnation: 1, number: 1 }));
        assert_eq!(inbox.drain().len(), MAX_QUEUE_LENGTH + 1);
    }
}
