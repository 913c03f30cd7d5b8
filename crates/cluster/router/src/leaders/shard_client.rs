//! Calls to the leaders of shards, on this node or another.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::{BucketId, Consistency, Key, Receipt, ShardId, ShardTime};
use tollgate_peers::environment::{Environment, Event};
use tollgate_peers::lease::Lease;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::outbox::Outboxes;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_peers::shard::reply::Overloaded;
use tollgate_raft::NodeId;
use tollgate_shard::{Acquire, Answer, Outcome, ShardRequest, ShardResponse};

use crate::leaders::pending_response::{AskedOf, AwaitedAnswer};

/// Poll interval for a shard without a leader. A route change ends the wait early.
pub const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Heartbeat interval of a request that waits for its turn at another node.
const STILL_WAITS_EVERY: Duration = Duration::from_millis(500);

/// Sends requests to the leader of each shard.
pub struct ShardClient {
    pub me: NodeId,
    /// One inbox per shard. Only those of shards that this node leads are served.
    pub inboxes: Arc<[Arc<Inbox>]>,
    pub slots: Arc<[Arc<ShardSlot>]>,
    pub routes: Arc<Routes>,
    pub peers: Arc<Peers>,
    pub outboxes: Arc<Outboxes>,
    pub lease: Arc<Lease>,
    pub environment: Environment,
}

/// Result of one attempt.
pub struct Asked<T> {
    /// `None` if no response arrived.
    pub answer: Option<T>,
    /// The remote node that the request was sent to.
    pub of: Option<NodeId>,
}

/// The location of a shard's leader.
pub enum ShardLocation<'a> {
    Here(&'a Inbox),
    There(NodeId),
}

impl ShardClient {
    /// Returns the deadline of a request to its shard.
    pub fn deadline(&self) -> Duration {
        self.peers.timeouts().deadline()
    }

    /// Sends a request to the leader of the key's shard, and retries responses for which `again` is true.
    pub async fn ask<T: TryFrom<ShardResponse>>(
        &self,
        key: Key,
        request: impl Fn() -> ShardRequest,
        again: impl Fn(&T) -> bool,
    ) -> Result<Option<T>, Overloaded> {
        self.ask_patiently(key, Duration::ZERO, None, request, again, || None).await
    }

    /// Sends a request that may queue for up to `patience`. `again` identifies the responses of a node that is not the
    /// leader, which are retried. Returns `None` on timeout.
    ///
    /// `unconfirmed` returns the permit that the last attempt may have acquired. It is released before the next
    /// attempt, which it could otherwise block.
    pub async fn ask_patiently<T: TryFrom<ShardResponse>>(
        &self,
        key: Key,
        patience: Duration,
        waits_at: Option<BucketId>,
        request: impl Fn() -> ShardRequest,
        again: impl Fn(&T) -> bool,
        unconfirmed: impl Fn() -> Option<Receipt>,
    ) -> Result<Option<T>, Overloaded> {
        let shard = self.shard(key);
        let asked = self.ask_once(shard, patience, waits_at, &request).await?;
        if let Some(answer) = asked.answer.filter(|answer| !again(answer)) {
            return Ok(Some(answer));
        }

        // Box the rare retry path to keep this future small.
        Box::pin(self.ask_again(shard, patience, waits_at, request, again, unconfirmed)).await
    }

    /// Retries a request until it gets a final response or the deadline passes.
    async fn ask_again<T: TryFrom<ShardResponse>>(
        &self,
        shard: ShardId,
        patience: Duration,
        waits_at: Option<BucketId>,
        request: impl Fn() -> ShardRequest,
        again: impl Fn(&T) -> bool,
        unconfirmed: impl Fn() -> Option<Receipt>,
    ) -> Result<Option<T>, Overloaded> {
        let begun = Instant::now();
        let mut until = begun + self.deadline();
        loop {
            until = until.max(self.deadline_of_handover(shard, begun).unwrap_or(until));
            if Instant::now() >= until {
                return Ok(None);
            }
            self.look_again(LOOK_AGAIN).await;
            let asked = Instant::now();
            let returned = self.return_unconfirmed(shard, patience, waits_at, unconfirmed()).await;
            let Asked { answer, of } = match returned.answer {
                Some(ShardResponse::Done(Ok(()))) => self.ask_once(shard, patience, waits_at, &request).await?,
                Some(_) | None => Asked { answer: None, of: returned.of },
            };

            // A leader reports a lost release with the same response as a lost acquire.
            let is_answered = answer.is_some() || matches!(returned.answer, Some(ShardResponse::Acquired(_)));
            let has_moved = of.is_some() && self.routes.leader(shard) != of;
            if let Some(answer) = answer.filter(|answer| !again(answer)) {
                return Ok(Some(answer));
            }

            if !patience.is_zero() && (is_answered || has_moved) && asked.elapsed() > self.deadline() {
                // The request spent that time in a leader's queue, so restart the deadline for finding a leader.
                until = Instant::now() + self.deadline();
            }
        }
    }

    /// Returns the deadline of a request that has been retried since `begun`, while its shard is handed over or taken
    /// over. That takes commits, so it may take as long as a slow one.
    pub(crate) fn deadline_of_handover(&self, shard: ShardId, begun: Instant) -> Option<Instant> {
        // A lost leader stays in the route, and is silent. A running one rejects requests, or withdraws its claim.
        let route = self.routes.route(shard);
        let is_lost = route.leader.is_some_and(|leader| !self.peers.is_responsive(leader));
        let has_quorum = |group| self.peers.is_majority_responsive(&self.routes.members(group).into_iter().collect());
        let is_handed_over = route.is_moving || !is_lost && route.group.is_some_and(has_quorum);
        let latest = begun + self.peers.timeouts().commit_timeout();
        is_handed_over.then(|| latest.min(Instant::now() + self.deadline()))
    }

    /// Releases the permit, if any, at the current leader. The response `Done(Ok(()))` confirms that it is free.
    async fn return_unconfirmed(
        &self,
        shard: ShardId,
        patience: Duration,
        waits_at: Option<BucketId>,
        permit: Option<Receipt>,
    ) -> Asked<ShardResponse> {
        let Some(permit) = permit else { return Asked { answer: Some(ShardResponse::Done(Ok(()))), of: None } };
        let returned = self.ask_once(shard, patience, waits_at, &|| ShardRequest::Return(permit, None)).await;
        returned.unwrap_or(Asked { answer: None, of: None })
    }

    /// Makes one attempt at the shard's current leader. `waits_at` is the bucket at which the request may wait.
    pub async fn ask_once<T: TryFrom<ShardResponse>>(
        &self,
        shard: ShardId,
        patience: Duration,
        waits_at: Option<BucketId>,
        request: &impl Fn() -> ShardRequest,
    ) -> Result<Asked<T>, Overloaded> {
        Ok(match self.locate(shard) {
            Some(ShardLocation::Here(inbox)) => {
                let answer = AwaitedAnswer::new(inbox.ask(request())?, AskedOf::Here(inbox), waits_at);
                Asked { answer: answer.await, of: None }
            }
            Some(ShardLocation::There(node)) => {
                // Box the remote path to keep the futures of local requests small.
                let answer = Box::pin(self.ask_there(node, shard, patience, waits_at, request())).await?;
                Asked { answer, of: Some(node) }
            }
            None => Asked { answer: None, of: None },
        })
    }

    /// Sends a request to a shard on a particular node. Returns `None` if it does not respond.
    pub(crate) async fn ask_node<T: TryFrom<ShardResponse>>(
        &self,
        node: NodeId,
        shard: ShardId,
        request: ShardRequest,
    ) -> Option<T> {
        if node != self.me {
            return self.ask_there(node, shard, Duration::ZERO, None, request).await.ok()?;
        }
        let inbox = &self.inboxes[shard as usize];
        AwaitedAnswer::new(inbox.ask(request).ok()?, AskedOf::Here(inbox), None).await
    }

    /// Sends a request to the bucket actor of another node. Returns `None` if no response will arrive.
    async fn ask_there<T: TryFrom<ShardResponse>>(
        &self,
        node: NodeId,
        shard: ShardId,
        patience: Duration,
        waits_at: Option<BucketId>,
        request: ShardRequest,
    ) -> Result<Option<T>, Overloaded> {
        let outbox = self.outboxes.to(node);
        let (receiver, number) = outbox.ask(shard, request, patience + self.deadline())?;
        self.environment.events.on(Event::Forwarded { shard });
        let answer = AwaitedAnswer::new(receiver, AskedOf::There { outbox, shard, number }, waits_at);
        Ok(if patience.is_zero() { answer.await } else { self.answer_of_leader(shard, node, patience, answer).await })
    }

    /// Waits up to `pause` for any shard's leader to change.
    pub async fn look_again(&self, pause: Duration) {
        let mut changes = self.routes.changes();
        tokio::select! {
            _ = changes.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }

    /// Waits for the response to a request queued on `node`. Returns `None` if that node dies or loses the leadership.
    async fn answer_of_leader<T: TryFrom<ShardResponse>>(
        &self,
        shard: ShardId,
        node: NodeId,
        patience: Duration,
        mut answer: AwaitedAnswer<'_, T>,
    ) -> Option<T> {
        let (mut told, queued_until) = (Instant::now(), Instant::now() + patience + self.deadline());
        loop {
            tokio::select! {
                answered = &mut answer => return answered,
                () = tokio::time::sleep(self.deadline().min(STILL_WAITS_EVERY)) => {
                    if self.routes.leader(shard) != Some(node) || !self.peers.is_alive(node) {
                        // A leader that is handing over still responds. A retry before then could be charged twice.
                        let grace = self.peers.timeouts().extend(Duration::ZERO, 4);
                        return if grace.is_zero() { None } else { tokio::time::timeout(grace, answer).await.ok()? };
                    }

                    // The leader drops queued requests whose heartbeats stop. A wait for a commit needs none.
                    if told.elapsed() >= STILL_WAITS_EVERY && Instant::now() < queued_until {
                        told = Instant::now();
                        answer.keep_waiting();
                    }
                }
            }
        }
    }

    /// Returns the location of the shard's leader; `None` if it is unknown or this node has no valid lease.
    pub fn locate(&self, shard: ShardId) -> Option<ShardLocation<'_>> {
        if !self.lease.is_valid(self.environment.clock.mono_ns()) {
            self.lease.want();
            return None;
        }
        let inbox = self.inboxes.get(shard as usize)?;
        if inbox.is_served() {
            return Some(ShardLocation::Here(inbox));
        }
        let leader = self.routes.leader(shard).filter(|leader| *leader != self.me)?;
        Some(ShardLocation::There(leader))
    }

    pub fn is_led_here(&self, key: Key) -> bool {
        self.inboxes[self.shard(key) as usize].is_served()
    }

    pub fn shard(&self, key: Key) -> ShardId {
        key.shard(self.inboxes.len() as u32)
    }

    /// Returns the shard's leader; `None` if it is unknown or this node has no valid lease.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.locate(shard).map(|location| match location {
            ShardLocation::Here(_) => self.me,
            ShardLocation::There(leader) => leader,
        })
    }

    /// Sends a request to a node's bucket actor without waiting for a response.
    pub fn tell(&self, node: NodeId, shard: ShardId, request: ShardRequest) {
        if node != self.me {
            self.outboxes.to(node).tell(shard, request);
        } else {
            self.inboxes[shard as usize].tell(request);
        }
    }

    /// Waits for a valid lease until the request deadline, and returns whether the node has one.
    pub async fn await_lease(&self) -> bool {
        // Box the rare path to keep this future small.
        self.has_lease() || Box::pin(self.wait_for_lease()).await
    }

    pub fn has_lease(&self) -> bool {
        self.lease.is_valid(self.environment.clock.mono_ns())
    }

    /// Requests a lease and polls until the deadline. Returns whether the node obtained one.
    async fn wait_for_lease(&self) -> bool {
        let until = Instant::now() + self.deadline();
        while Instant::now() < until {
            self.lease.want();
            tokio::time::sleep(LOOK_AGAIN).await;
            if self.has_lease() {
                return true;
            }
        }
        false
    }

    /// Reads the clock of the key's shard from its leader. Returns `None` if no leader responds.
    pub async fn shard_time(&self, key: Key) -> Option<ShardTime> {
        let receipt = Receipt::of_nothing(key);
        let look = Acquire {
            bucket: receipt.bucket,
            cost: 0,
            consistency: Consistency::Eventual,
            patience_ns: 0,
            version: 0,
            is_part: false,
            hold: None,
            hold_wait_ns: 0,
            ttl_ns: None,
            claim: 0,
            inline: None,
            usable_ns: 0,
        };

        // Any decision carries the shard's time, regardless of its outcome.
        let nobody = |answer: &Answer| matches!(answer.outcome, Outcome::Unavailable);
        let answer = self.ask(key, || ShardRequest::Acquire(look), nobody).await.ok().flatten();
        answer.map(|answer| answer.at).filter(|at| *at > ShardTime::MIN)
    }
}
