//! Batches of independent requests: one message to each shard, one wake-up when all shards have answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::oneshot;
use tollgate_limiter::{Limits, Matched, ShardId};
use tollgate_peers::environment::Event;
use tollgate_peers::shard::batch_reply::{BatchReplies, BatchSlot};
use tollgate_shard::{Answer, Outcome, ShardRequest, ShardResponse};

use crate::bucket_client::{AcquireOptions, AskedAt, BucketClient};
use crate::limit_result::{LimitResult, Refund, verdict};
use crate::refunds::Refunds;
use crate::request::Request;
use crate::shard_client::{ShardClient, ShardLocation};
use crate::verdict::{AcquireError, Verdict};

/// A request that one bucket decides, and nothing else.
pub struct Single {
    options: AcquireOptions,
    matched: Matched,
    shard: ShardId,
    /// It was denied from this node's cache, and its shard was not asked.
    is_recalled: bool,
}

/// The verdict on a request by the result of its one limit, whose bucket is in this shard.
fn verdict_of(result: LimitResult, shard: ShardId) -> Verdict {
    verdict([result], None, |_| shard)
}

/// Responses to a run of requests. Dropped before all have come, because the client has departed, it gives back what they took.
struct AwaitedRun<'a> {
    refunds: &'a Refunds,
    replies: Arc<BatchReplies>,
    completed: oneshot::Receiver<()>,
}

impl AwaitedRun<'_> {
    /// The responses by place; `None` where there will be none.
    async fn responses(mut self) -> Vec<Option<ShardResponse>> {
        // The sender lives until all have come.
        (&mut self.completed).await.ok();
        self.replies.take()
    }
}

impl Drop for AwaitedRun<'_> {
    fn drop(&mut self) {
        let unheard = self.replies.abandon().into_iter().flatten();
        let answers = unheard.filter_map(|response| Answer::try_from(response).ok());
        let receipts = answers.filter_map(|answer| answer.receipt());
        receipts.for_each(|receipt| self.refunds.tell_refund(&Refund { receipt, hold: None }));
    }
}

/// Decides runs of requests.
pub struct Batches {
    pub shards: Arc<ShardClient>,
    pub buckets: Arc<BucketClient>,
    pub refunds: Arc<Refunds>,
}

impl Batches {
    /// The bucket that alone decides a request; `None` where there is more to it.
    pub fn single(&self, limits: &Limits, request: &Request<'_>) -> Option<Single> {
        let mut matching = request.matching(limits);
        let (Some(matched), None) = (matching.next(), matching.next()) else { return None };

        // Shadow limits, bans and permits take more than the answer of the bucket.
        let limit = &matched.limit;
        let is_plain = !limit.shadow && !limit.is_ban && !limit.algorithm.is_of_permits();
        let is_immediate = request.patience.is_zero() && request.reserve.is_none();
        let may_fit = matched.cost <= limit.algorithm.capacity();
        let shard = self.shards.shard(matched.bucket.key);
        let hold_wait = self.buckets.hold_wait(Duration::ZERO);
        let options = AcquireOptions {
            hold_wait,
            ttl_ns: Some(limit.reservation_ttl_ns),
            tenant: request.tenant,
            ..AcquireOptions::new(limits.version())
        };
        (is_plain && is_immediate && may_fit).then_some(Single { options, matched, shard, is_recalled: false })
    }

    /// Decides a run of requests, each by its one bucket; the verdicts are in their order.
    pub async fn decide(&self, mut run: Vec<Single>) -> Vec<Result<Verdict, AcquireError>> {
        let asked_at = self.buckets.asked_now();
        let responses = self.send(&mut run, asked_at).responses().await;
        debug_assert_eq!(responses.len(), run.len(), "each request has a place for its response");

        let mut unanswered = Vec::new();
        let mut verdicts = Vec::with_capacity(run.len());
        for (single, response) in run.into_iter().zip(responses) {
            let answer = response.and_then(|response| Answer::try_from(response).ok());
            match answer.filter(|answer| !matches!(answer.outcome, Outcome::Unavailable)) {
                Some(answer) => {
                    let Single { options, matched, shard, is_recalled } = single;

                    // Remembered anew, a denial would last longer by the time of each run that recalls it.
                    if !is_recalled {
                        self.buckets.remember_denial(&matched, &answer, asked_at);
                    }
                    let result = self.buckets.judge(matched, options, answer);
                    verdicts.push(result.map(|result| verdict_of(result, shard)));
                }
                None => {
                    unanswered.push((verdicts.len(), single));
                    verdicts.push(Err(AcquireError::Unavailable));
                }
            }
        }

        // Their shards have no leader, or others than was thought: they are asked again, as any request is.
        let ask_again = async |(place, Single { options, matched, shard, .. }): (usize, Single)| {
            let result = self.buckets.acquire_one(matched, options).await;
            (place, result.map(|result| verdict_of(result, shard)))
        };

        for (place, verdict) in join_all(unanswered.into_iter().map(ask_again)).await {
            verdicts[place] = verdict;
        }
        self.buckets.degraded.persist(&mut verdicts).await;

        verdicts
    }

    /// Sends each shard its part of a run as one message.
    fn send(&self, run: &mut [Single], asked_at: AskedAt) -> AwaitedRun<'_> {
        debug_assert!(!run.is_empty(), "an empty run is never answered");
        let (replies, completed, slots) = BatchReplies::new(run.len());
        // Twice the even share of each shard: hardly any list has to grow.
        let calls_per_shard = 2 * run.len() / self.shards.inboxes.len() + 2;
        let mut by_shard: BTreeMap<ShardId, Vec<(ShardRequest, BatchSlot)>> = BTreeMap::new();
        for (single, slot) in run.iter_mut().zip(slots) {
            let Single { options, matched, shard, is_recalled } = single;
            match self.buckets.recall_denial(matched, asked_at) {
                Some(denied) => {
                    *is_recalled = true;
                    let _ = slot.fill(denied.into());
                }
                None => {
                    let acquire = options.acquire(matched, 0, 0, None);
                    let calls = by_shard.entry(*shard).or_insert_with(|| Vec::with_capacity(calls_per_shard));
                    calls.push((acquire, slot));
                }
            }
        }

        for (shard, calls) in by_shard {
            match self.shards.locate(shard) {
                Some(ShardLocation::Here(inbox)) => inbox.ask_all(calls),
                Some(ShardLocation::There(node)) => {
                    calls.iter().for_each(|_| self.shards.environment.events.on(Event::Forwarded { shard }));
                    self.shards.outboxes.to(node).ask_all(shard, calls, self.shards.deadline);
                }

                // The slots are dropped, which tells that there will be no response.
                None => {}
            }
        }

        AwaitedRun { refunds: &self.refunds, replies, completed }
    }
}
