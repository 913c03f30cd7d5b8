//! Two shards behind the real slots and the real direct path. Each method is one thread's part in a race.

use std::sync::Arc;

use tokio::sync::oneshot;
use tollgate_limiter::{BucketId, Limits, ShardId};
use tollgate_raft::Machine;
use tollgate_shard::{Input, ShardRequest, ShardResponse};

use crate::inbox::Inbox;
use crate::leadership::{ActorId, BucketMsg, Leadership, NOW};
use crate::router::direct::Decisions;
use crate::router::locality::Locality;
use crate::router::request::Request;
use crate::router::verdict::Verdict;
use crate::slot::ShardSlot;

pub const SHARDS: ShardId = 2;

pub struct Node {
    pub limits: Arc<Limits>,
    slots: [Arc<ShardSlot>; SHARDS as usize],
    inboxes: [Arc<Inbox>; SHARDS as usize],
}

impl Node {
    /// Creates a node that leads all shards.
    pub fn new(limits: Limits) -> Self {
        let node = Self { limits: Arc::new(limits), slots: Default::default(), inboxes: Default::default() };
        for ((slot, inbox), shard) in node.slots.iter().zip(&node.inboxes).zip(0..) {
            inbox.serve(Some(Box::new(|| ())));
            slot.occupy(Leadership::new(shard, Arc::clone(inbox), Arc::clone(&node.limits)));
        }
        node.commit();
        node
    }

    /// Returns the verdict of each request, or `None` if it is deferred.
    pub fn decide(&self, requests: &[Request<'_>]) -> Vec<Option<Verdict>> {
        let mut decisions = Decisions::new(&self.limits, requests);
        while decisions.decide_run(&self.slots, &Locality::default(), &|_| Some(NOW.mono_ns), &mut |_| true) {}
        decisions.iter().map(|(_, verdict)| Some(verdict?.to_verdict())).collect()
    }

    /// Puts a request into the inbox of its bucket's shard.
    pub fn enqueue(&self, bucket: BucketId, request: ShardRequest) -> oneshot::Receiver<ShardResponse> {
        self.inboxes[bucket.key.shard(SHARDS) as usize].request(request).expect("the inbox has room")
    }

    /// Drains the inboxes, as the bucket actors do.
    pub fn drain(&self) {
        for slot in &self.slots {
            slot.lock().leadership().into_iter().for_each(|leadership| leadership.handle(BucketMsg::Drain));
        }
    }

    /// Applies the proposals without their shards' locks, as Raft does, and then reports them to the shards.
    pub fn commit(&self) {
        let take =
            |leadership: &mut Leadership| Some((leadership.proposed.take()?, Arc::clone(&leadership.args.state)));
        for slot in &self.slots {
            for (command, state) in std::iter::from_fn(|| slot.lock().leadership().and_then(take)) {
                let applied = state.write().apply(&command);
                slot.lock().leadership().expect("the node leads the shard").step(Input::Committed(applied));
            }
        }
    }

    /// Ends the leadership of a shard.
    pub fn depose(&self, shard: ShardId) {
        self.slots[shard as usize].vacate(ActorId(shard)).expect("the node leads the shard");
    }
}
