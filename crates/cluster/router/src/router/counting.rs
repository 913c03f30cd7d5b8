//! Sends a step on counters to the leader of its shard.
//!
//! Many clients admit a request after any error, so a step waits for a leader for much longer than an acquire does.
//!
//! # Invariants
//!
//! - A step that writes is sent again only if no leader has run it.
//! - No step is sent to a leader that seems lost, because the outcome of a write would be unknown.
//! - No attempt starts once the step's client has abandoned it.
//! - A step needs no lease, because it depends on no limit.
//! - Without a quorum, a step fails. There is no local fallback.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_counters::{CounterStep, Reply};
use tollgate_limiter::{BucketStatus, Matched, Planted, ShardId};
use tollgate_peers::environment::Event;
use tollgate_peers::shard::reply::Overloaded;
use tollgate_shard::{CountFailure, ShardRequest, ShardResponse};

use super::Router;
use crate::leaders::shard_client::{LEADER_POLL_INTERVAL, ShardLocation};
use crate::verdict::AcquireError;
use crate::wait::{Attempt, Wait};

/// How long a step waits for a leader on a local network. It outlasts several elections in a row.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Round trips that such a wait allows for between regions: those of four handovers.
const MAX_WAIT_ROUND_TRIPS: u32 = 48;

/// Maximum steps that wait for a leader on one node. Further ones are rejected after their first attempt.
const MAX_WAITING: usize = 65_536;

/// Maximum delay between attempts, which keeps many waiting steps from slowing an election. A new route ends it early.
const MAX_BACKOFF: Duration = Duration::from_millis(80);

/// Why an attempt has no result.
enum Failure {
    /// Another attempt is safe. The error applies if none follows.
    Transient(AcquireError),
    Final(AcquireError),
}

const NO_LEADER: Failure = Failure::Transient(AcquireError::Unavailable);

impl Router {
    /// Returns how long a step on counters waits for a leader while its shard has a quorum.
    pub fn max_count_wait(&self) -> Duration {
        self.shards.peers.timeouts().extend(MAX_WAIT, MAX_WAIT_ROUND_TRIPS)
    }

    /// Has the shard's leader run a step, and returns its replies once it has committed. `wait` bounds its
    /// attempts. All nodes must support plain counters.
    ///
    /// # Errors
    /// After [`AcquireError::OutcomeUnknown`], the step may have been applied. After any other error, it was not.
    pub async fn count(&self, step: CounterStep, wait: Wait<'_>) -> Result<Vec<Reply>, AcquireError> {
        let shard = self.shards.shard(step.keys[0].key);
        debug_assert!(step.keys.iter().all(|key| self.shards.shard(key.key) == shard), "a step spans shards");
        let step = Arc::new(step);
        self.retry(shard, wait, || self.count_once(shard, &step)).await
    }

    /// Like [`Router::peek`], but waits like a step. Returns `None` if the leader has no such bucket and no capacity for it.
    ///
    /// # Errors
    /// Fails without a quorum, or at the end of `wait`.
    pub async fn peek_until(&self, matched: &Matched, wait: Wait<'_>) -> Result<Option<BucketStatus>, AcquireError> {
        let peek = || async {
            match self.peek(matched.clone()).await {
                Ok(status) => status.map(Some).ok_or(NO_LEADER),
                Err(AcquireError::NoRoom) => Ok(None),
                Err(AcquireError::Overdue) => Err(NO_LEADER),
                Err(AcquireError::WrongType) => Err(Failure::Final(AcquireError::WrongType)),
                Err(error) => Err(Failure::Transient(error)),
            }
        };
        self.retry(self.shards.shard(matched.bucket.key), wait, peek).await
    }

    /// Repeats an attempt while it fails transiently, the shard has a quorum, and `wait` has not ended.
    async fn retry<T, F>(&self, shard: ShardId, wait: Wait<'_>, attempt: impl Fn() -> F) -> Result<T, AcquireError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (mut waiting, mut backoff) = (None, LEADER_POLL_INTERVAL);
        loop {
            if (wait.is_abandoned)(if waiting.is_none() { Attempt::First } else { Attempt::Repeated }) {
                return Err(AcquireError::Unavailable);
            }
            let error = match attempt().await {
                Ok(result) => return Ok(result),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Transient(error)) => error,
            };

            let quorums = &self.shards.quorums;
            if Instant::now() >= wait.until || quorums.is_shard_absent(shard) || quorums.is_meta_absent() {
                return Err(error);
            }
            if waiting.is_none() {
                waiting = Some(self.waiting_steps.admit(MAX_WAITING).ok_or(Overloaded)?);
            }
            // Box the rare path to keep this future small.
            Box::pin(self.shards.await_route_change(backoff)).await;
            backoff = MAX_BACKOFF.min(2 * backoff);
        }
    }

    async fn count_once(&self, shard: ShardId, step: &Arc<CounterStep>) -> Result<Vec<Reply>, Failure> {
        let shards = &self.shards;
        let request = || ShardRequest::Count(Arc::clone(step));
        let overloaded = |error: Overloaded| Failure::Final(error.into());

        let response = match shards.locate_without_lease(shard).ok_or(NO_LEADER)? {
            ShardLocation::Local(inbox) => {
                let direct = shards.slots[shard as usize].count(step);
                let response = direct.map_or_else(|| inbox.request(request()), Ok).map_err(overloaded)?;

                // An actor that panics drops its requests, whether or not it has run them.
                response.await.ok()
            }
            ShardLocation::Remote(leader) if shards.peers.seems_lost(leader) => return Err(NO_LEADER),
            ShardLocation::Remote(leader) => {
                // A write cannot go elsewhere, so it waits for a leader that has only paused.
                let timeouts = shards.peers.timeouts();
                let within = if step.is_read_only() { timeouts.deadline() } else { timeouts.write_timeout() };
                let outbox = shards.outboxes.to(leader);
                let (response, _) = outbox.request(shard, request(), within).map_err(overloaded)?;
                shards.environment.events.on(Event::Forwarded { shard });

                // An outbox drops only the requests that it has not sent.
                Some(response.await.map_err(|_| NO_LEADER)?)
            }
        };

        match response {
            Some(ShardResponse::Counted(Ok(replies))) => Ok(replies),
            Some(ShardResponse::Counted(Err(CountFailure::Unavailable))) => Err(NO_LEADER),
            Some(ShardResponse::Counted(Err(CountFailure::NoRoom))) => Err(Failure::Final(AcquireError::NoRoom)),
            _ if step.is_read_only() || Planted::CountRetried.is_made() => Err(NO_LEADER),
            _ => Err(Failure::Final(AcquireError::OutcomeUnknown)),
        }
    }
}
