//! Queue to another node: requests for buckets that it leads, and answers to its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tollgate_limiter::{BucketId, ShardId};
use tollgate_raft::NodeId;
use tollgate_shard::{Answer, Requester, ShardRequest, ShardResponse};

use crate::peers::queue_fill::QueueFill;
use crate::peers::wire::{PeerBatch, RemoteAnswer, RemoteAsk};
use crate::shard::batch_reply::BatchSlot;
use crate::shard::reply::{Admission, Overloaded, Reply};
use crate::wake::Wake;

/// The most requests that wait for answers of one node. Beyond it a request is refused at once.
const MAX_UNDER_WAY: usize = 65_536;

/// The queue to one other node. All that waits goes as one message.
pub struct Outbox {
    /// Of this incarnation of the node: an answer to an earlier one is nobody's.
    incarnation: u64,
    waiting: Mutex<Outgoing>,
    /// Requests that were sent and wait for a response, by their number.
    sent: Mutex<BTreeMap<u64, Awaited>>,
    /// Wakes the actor that sends; `None` while there is no way to the node.
    actor: ArcSwapOption<Wake>,
    under_way: Admission,
    /// Numbers of batches and of requests. Kept here, because an actor that is started anew must not use them again.
    batches: AtomicU64,
    requests: AtomicU64,
}

/// The queues to all other nodes.
pub struct Outboxes {
    /// Tells this incarnation of the node from all others.
    incarnation: u64,
    by_node: Mutex<BTreeMap<NodeId, Arc<Outbox>>>,
}

impl Outboxes {
    /// The queues of this incarnation of the node.
    pub fn new(incarnation: u64) -> Self {
        Self { incarnation, by_node: Mutex::default() }
    }

    /// The queue to a node.
    pub fn to(&self, node: NodeId) -> Arc<Outbox> {
        Arc::clone(self.by_node.lock().entry(node).or_insert_with(|| Arc::new(Outbox::new(self.incarnation))))
    }

    /// Fill levels of the queues.
    pub fn fills(&self) -> Vec<QueueFill> {
        self.by_node.lock().values().map(|outbox| outbox.fill()).collect()
    }
}

/// All that is to be sent.
#[derive(Debug, Default)]
pub struct Outgoing {
    pub asks: Vec<Forward>,
    pub answers: Vec<RemoteAnswer>,
}

/// A request for another node.
#[derive(Debug)]
pub struct Forward {
    pub number: u64,
    pub shard: ShardId,
    pub request: ShardRequest,
    /// `None` when nobody waits for a response.
    pub awaited: Option<Awaited>,
}

/// A request that waits for the response of another node.
#[derive(Debug)]
pub struct Awaited {
    reply: Reply,
    /// The response if none comes in time.
    unanswered: ShardResponse,
    until: Instant,
}

impl Forward {
    /// A request whose response, if there is a way back for one, is awaited until then.
    fn new(number: u64, shard: ShardId, request: ShardRequest, reply: Option<Reply>, until: Instant) -> Self {
        tracing::debug!(shard, number, "request forwarded");
        let awaited = reply.zip(request.unprocessed(Answer::UNKNOWN));
        let awaited = awaited.map(|(reply, unanswered)| Awaited { reply, unanswered, until });
        Self { number, shard, request, awaited }
    }
}

impl Awaited {
    /// No response came in time.
    fn give_up(self) {
        self.reply.send(self.unanswered);
    }
}

impl Outgoing {
    /// True if nothing waits.
    pub fn is_empty(&self) -> bool {
        self.asks.is_empty() && self.answers.is_empty()
    }
}

impl Outbox {
    /// The queue of this incarnation of the node.
    pub fn new(incarnation: u64) -> Self {
        Self {
            incarnation,
            waiting: Mutex::default(),
            sent: Mutex::default(),
            actor: ArcSwapOption::empty(),
            under_way: Admission::default(),
            batches: AtomicU64::new(0),
            requests: AtomicU64::new(0),
        }
    }

    /// Sends the node a request. Returns where its response will be, at the latest after `within`, and the number of the request.
    pub fn ask(
        &self,
        shard: ShardId,
        request: ShardRequest,
        within: Duration,
    ) -> Result<(oneshot::Receiver<ShardResponse>, u64), Overloaded> {
        let (reply, receiver) = self.under_way.here(MAX_UNDER_WAY)?;
        let number = self.push(shard, request, Some(reply), within);
        Ok((receiver, number))
    }

    /// Sends the node the part of a batch that is for a shard. Each response is there at the latest after `within`.
    pub fn ask_all(&self, shard: ShardId, requests: Vec<(ShardRequest, BatchSlot)>, within: Duration) {
        let until = Instant::now() + within;
        let mut number = self.requests.fetch_add(requests.len() as u64, Ordering::Relaxed);
        let forwards = requests.into_iter().filter_map(|(request, slot)| {
            let reply = self.under_way.batch(slot, MAX_UNDER_WAY)?;
            number += 1;
            Some(Forward::new(number - 1, shard, request, Some(reply), until))
        });
        let forwards: Vec<_> = forwards.collect();
        if !forwards.is_empty() {
            self.add(|outgoing| outgoing.asks.extend(forwards));
        }
    }

    /// Identity of this node as the requester of the request of this number.
    pub fn asker(&self, number: u64) -> Requester {
        Requester::Remote { incarnation: self.incarnation, number }
    }

    /// Sends the node a request to which nobody waits for a response.
    pub fn tell(&self, shard: ShardId, request: ShardRequest) {
        self.push(shard, request, None, Duration::ZERO);
    }

    /// Tells the node that the request of this number still waits at a bucket.
    pub fn still_waits(&self, shard: ShardId, number: u64, bucket: BucketId) {
        let request = ShardRequest::StillWaits(bucket);
        self.add(|outgoing| outgoing.asks.push(Forward { number, shard, request, awaited: None }));
    }

    /// Fill level of the queue: requests that wait for answers of the node.
    pub fn fill(&self) -> QueueFill {
        QueueFill::new(self.under_way.under_way(), MAX_UNDER_WAY)
    }

    /// From here on an actor is woken when something comes, and now. Returns what it ends its service with.
    pub fn serve(&self, wake: Wake) -> Arc<Wake> {
        let wake = Arc::new(wake);
        self.actor.store(Some(Arc::clone(&wake)));
        wake();
        wake
    }

    /// The actor that was woken by `wake` has ended. Unless another serves already, there is no way to the node, and all that is waited for is
    /// given up.
    pub fn end_service(&self, wake: &Arc<Wake>) {
        let served = self.actor.compare_and_swap(wake, None);
        if served.as_ref().is_some_and(|served| Arc::ptr_eq(served, wake)) {
            self.give_all_up();
        }
    }

    /// Takes all that waits to be sent, in batches of at most so many requests and answers each.
    pub fn take(&self, most: usize) -> Vec<PeerBatch> {
        let Outgoing { asks, answers } = std::mem::take(&mut *self.waiting.lock());
        let (mut asks, mut answers) = (asks.into_iter().peekable(), answers.into_iter().peekable());
        debug_assert!(most > 0, "nothing would ever be sent");
        let mut sent = self.sent();
        let mut batches = Vec::new();
        while asks.peek().is_some() || answers.peek().is_some() {
            let asks = asks.by_ref().take(most).map(|Forward { number, shard, request, awaited }| {
                if let Some(awaited) = awaited {
                    let other = sent.insert(number, awaited);
                    debug_assert!(other.is_none(), "two requests have number {number}");
                }

                RemoteAsk { number, shard, request }
            });

            let asks = asks.collect();
            let answers = answers.by_ref().take(most).collect();

            // The first is number 1.
            let sequence = self.batches.fetch_add(1, Ordering::Relaxed) + 1;
            batches.push(PeerBatch { incarnation: self.incarnation, sequence, asks, answers });
        }

        batches
    }

    /// Hands the node's responses to those who wait for them; returns the answers that may have given units to nobody any more.
    pub fn answered(&self, responses: Vec<RemoteAnswer>) -> Vec<Answer> {
        let mut sent = self.sent();
        let ours = responses.into_iter().filter(|response| response.incarnation == self.incarnation);
        let unwanted =
            ours.filter_map(|RemoteAnswer { number, response, .. }| match (sent.remove(&number), response) {
                (Some(awaited), response) => awaited.reply.deliver(response),
                // It was given up.
                (None, ShardResponse::Acquired(answer)) => Some(answer),
                (None, ShardResponse::Confirmed(_) | ShardResponse::Settled(_) | ShardResponse::Done(_)) => None,
            });
        unwanted.collect()
    }

    /// Gives up what has been waited for until now; returns whether something is waited for still.
    pub fn give_up(&self, now: Instant) -> bool {
        let mut sent = self.sent();
        sent.extract_if(.., |_, awaited| awaited.until <= now).for_each(|(_, awaited)| awaited.give_up());
        !sent.is_empty()
    }

    /// True if an answer of the node is waited for.
    pub fn is_waiting(&self) -> bool {
        !self.sent().is_empty()
    }

    /// Gives up all that is waited for, sent or not.
    fn give_all_up(&self) {
        drop(std::mem::take(&mut *self.waiting.lock()));
        std::mem::take(&mut *self.sent()).into_values().for_each(Awaited::give_up);
    }

    /// True if there is a way to the node.
    fn is_served(&self) -> bool {
        self.actor.load().is_some()
    }

    fn push(&self, shard: ShardId, request: ShardRequest, reply: Option<Reply>, within: Duration) -> u64 {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let forward = Forward::new(number, shard, request, reply, Instant::now() + within);
        self.add(|outgoing| outgoing.asks.push(forward));
        number
    }

    /// Without a way to the node it is lost, as on the way, and whoever waits hears that at once.
    fn add(&self, add: impl FnOnce(&mut Outgoing)) {
        let actor = self.actor.load();
        let Some(wake) = actor.as_deref() else { return };
        let was_empty = {
            let mut waiting = self.waiting.lock();
            let was_empty = waiting.is_empty();
            add(&mut waiting);
            was_empty
        };
        if was_empty {
            // An actor that just ended leaves what waits here to the next one.
            wake();
        }
    }

    fn sent(&self) -> MutexGuard<'_, BTreeMap<u64, Awaited>> {
        self.sent.lock()
    }
}

/// Where the answer to another node's request goes.
pub struct ReturnAddress {
    pub outbox: Arc<Outbox>,
    /// The incarnation that asked, and its number for the request.
    pub incarnation: u64,
    pub number: u64,
}

impl ReturnAddress {
    /// True while this node has an actor that sends to the one that asked.
    pub fn is_reachable(&self) -> bool {
        self.outbox.is_served()
    }

    /// Sends the answer.
    pub fn send(self, response: ShardResponse) {
        let Self { outbox, incarnation, number } = self;
        outbox.add(|outgoing| outgoing.answers.push(RemoteAnswer { incarnation, number, response }));
    }
}

impl std::fmt::Debug for ReturnAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "incarnation {:x}, request {}", self.incarnation, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INCARNATION: u64 = 7;

    fn answer(incarnation: u64, number: u64, response: impl Into<ShardResponse>) -> RemoteAnswer {
        RemoteAnswer { incarnation, number, response: response.into() }
    }

    #[test]
    fn an_answer_that_nobody_waits_for_any_more_is_returned_so_that_its_units_go_back() {
        let outbox = Outbox::new(INCARNATION);
        let late = Instant::now() + Duration::from_secs(1_000_000);
        let mut asked = Vec::new();
        for number in 0..2 {
            let (reply, receiver) = outbox.under_way.here(MAX_UNDER_WAY).expect("there is room");
            outbox.sent().insert(number, Awaited { reply, unanswered: Answer::UNKNOWN.into(), until: late });
            asked.push(receiver);
        }

        asked.pop();
        let given = |number| answer(INCARNATION, number, Answer::OVERLOADED);
        assert_eq!(outbox.answered(vec![given(0)]).len(), 0, "it is heard");
        assert!(asked.pop().is_some_and(|mut receiver| receiver.try_recv().is_ok()));
        assert_eq!(outbox.answered(vec![given(1)]).len(), 1, "who asked has departed");
        assert_eq!(outbox.answered(vec![given(2)]).len(), 1, "it was given up");
        assert_eq!(outbox.answered(vec![answer(INCARNATION, 3, true)]).len(), 0, "it gives nothing");
        assert_eq!(outbox.answered(vec![answer(8, 4, Answer::OVERLOADED)]).len(), 0, "it is of an earlier incarnation");
    }
}
