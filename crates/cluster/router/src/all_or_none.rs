//! Decides requests that match several limits, by charging either all of the limits or none.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tollgate_limiter::{Matched, Planted, ShardId};
use tollgate_peers::span::duration;
use tollgate_shard::{Held, Outcome, ShardRequest};

use crate::bottlenecks::Bottlenecks;
use crate::bucket_client::{AcquireOptions, BucketClient};
use crate::degraded::DegradedMode;
use crate::limit_result::{LimitResult, Refund, rests_on_holds, verdict, with_turn};
use crate::refunds::Refunds;
use crate::reservation::Part;
use crate::retry_deadline::RetryDeadline;
use crate::shard_client::{LOOK_AGAIN, ShardClient};
use crate::verdict::{AcquireError, Verdict};

/// Maximum delay between two attempts. Without it, the last delay could be longer than the deadline.
const MAX_BACKOFF: Duration = Duration::from_millis(80);

/// The channel that delivers a verdict to the client.
type Client = oneshot::Sender<Result<Verdict, AcquireError>>;

/// The pending verdict of a multi-limit request. Dropping it unread refunds the request's units.
pub(crate) struct AwaitedVerdict<'a> {
    all_or_none: &'a Arc<AllOrNone>,
    verdict: oneshot::Receiver<Result<Verdict, AcquireError>>,
}

impl Future for AwaitedVerdict<'_> {
    type Output = Result<Verdict, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let verdict = Pin::new(&mut self.verdict).poll(context);

        // The deciding task has failed, or the node is stopping.
        verdict.map(|verdict| verdict.unwrap_or(Err(AcquireError::Unavailable)))
    }
}

impl Drop for AwaitedVerdict<'_> {
    fn drop(&mut self) {
        self.verdict.close();
        if let Ok(Ok(unheard)) = self.verdict.try_recv() {
            let all_or_none = Arc::clone(self.all_or_none);
            tokio::spawn(async move { all_or_none.refund_verdict(&unheard).await });
        }
    }
}

/// Charges all limits of a request or none.
pub struct AllOrNone {
    pub shards: Arc<ShardClient>,
    pub buckets: Arc<BucketClient>,
    pub degraded: Arc<DegradedMode>,
    pub refunds: Arc<Refunds>,
    pub(crate) bottlenecks: Bottlenecks,
}

impl AllOrNone {
    /// Decides a request. If the client disconnects, all acquired units are refunded.
    pub async fn decide(
        self: &Arc<Self>,
        matched: Vec<Matched>,
        options: AcquireOptions,
        until: Instant,
    ) -> Result<Verdict, AcquireError> {
        debug_assert!(matched.len() > 1, "one limit alone needs no holds");
        let (client, verdict) = oneshot::channel();
        let mut deciding = Arc::clone(self).serve(matched, Vec::new(), options, until, client);

        // Poll once here, so that requests reach their buckets in arrival order. Continue in a separate task, so that a
        // disconnect cannot leave only some limits charged.
        if poll_fn(|context| Poll::Ready(deciding.as_mut().poll(context))).await.is_pending() {
            tokio::spawn(deciding);
        }

        AwaitedVerdict { all_or_none: self, verdict }.await
    }

    /// Completes an immediate request that has already made one attempt at each limit.
    pub(crate) fn resume(self: &Arc<Self>, asked: Vec<LimitResult>, options: AcquireOptions) -> AwaitedVerdict<'_> {
        let ((client, verdict), matched) =
            (oneshot::channel(), asked.iter().map(|result| result.matched.clone()).collect());
        tokio::spawn(Arc::clone(self).serve(matched, asked, options, Instant::now(), client));
        AwaitedVerdict { all_or_none: self, verdict }
    }

    /// Returns the task that decides a request. `asked` contains the results so far.
    fn serve(
        self: Arc<Self>,
        matched: Vec<Matched>,
        asked: Vec<LimitResult>,
        options: AcquireOptions,
        until: Instant,
        mut client: Client,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut taken = self.acquire_patiently(&matched, asked, options, until, &mut client).await;
            if options.keeps_order
                && let Ok(taken) = &mut taken
            {
                restore_order(taken, &matched);
            }

            let is_admitted = taken.as_ref().is_ok_and(|taken| !taken.iter().any(LimitResult::denies));
            let verdict = match taken {
                // The client has disconnected, so refund its units.
                Ok(taken) if is_admitted && client.is_closed() => return self.refund(&taken).await,
                taken => taken.map(|taken| self.verdict(&taken, options)),
            };

            if let Err(Ok(unheard)) = client.send(verdict) {
                self.refund_verdict(&unheard).await;
            }
        })
    }

    /// Refunds the units of an undelivered verdict.
    pub(crate) async fn refund_verdict(&self, verdict: &Verdict) {
        let refund = |part: &Part| Refund { receipt: part.receipt, hold: None };
        Box::pin(self.refunds.refund_parts(verdict.parts.iter().map(refund))).await;
    }

    fn verdict(&self, taken: &[LimitResult], options: AcquireOptions) -> Verdict {
        verdict(taken, options.reserve, |key| self.shards.shard(key))
    }

    /// Charges all limits or none. Queues at one limit at a time, until the maximum wait ends or the client
    /// disconnects.
    async fn acquire_patiently(
        &self,
        matched: &[Matched],
        mut held: Vec<LimitResult>,
        options: AcquireOptions,
        until: Instant,
        client: &mut Client,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        loop {
            let taken = match self.acquire_all_or_none(matched, options, std::mem::take(&mut held)).await {
                // Other requests' holds may end within the maximum wait.
                Err(AcquireError::Contended) if Instant::now() < until && !client.is_closed() => continue,
                taken => taken?,
            };

            // Queue at the limit with the longest `retry_after`.
            let denials = taken.iter().filter(|taken| taken.denies());
            let longest = denials.max_by_key(|taken| taken.status().map_or(0, |status| status.retry_after_ns));
            let Some(status) = longest.and_then(LimitResult::status) else { return Ok(taken) };
            let left = until.saturating_duration_since(Instant::now());
            let blocking = longest.map(|taken| taken.matched.clone());
            let in_time = duration(status.retry_after_ns) <= left;

            // A permit may be released at any time, so waiting is always worthwhile.
            let patient = in_time || blocking.as_ref().is_some_and(|matched| matched.limit.algorithm.is_of_permits());
            let Some(blocking) = blocking.filter(|_| patient && !left.is_zero()) else { return Ok(taken) };

            // While queued, the request holds no units of the other limits.
            let turn = tokio::select! {
                biased;
                () = client.closed() => return Err(AcquireError::Unavailable),
                turn = Box::pin(self.buckets.acquire_one(blocking, self.turn_options(options, left))) => turn?,
            };

            if turn.is_contended() {
                if Instant::now() < until {
                    continue;
                }

                return Err(AcquireError::Contended);
            }

            if turn.denies() {
                return Ok(with_turn(taken, turn));
            }

            debug_assert!(held.is_empty(), "a request waits at one limit at a time");
            held.push(turn);
        }
    }

    /// Returns the options for queueing at one limit while holding no units of the others.
    fn turn_options(&self, options: AcquireOptions, patience: Duration) -> AcquireOptions {
        AcquireOptions { patience, hold_wait: self.buckets.hold_wait(patience), is_held: true, ..options }
    }

    /// Charges all limits or none. `held` contains the results of the limits already attempted.
    ///
    /// If one limit has no leader or is contended, the units of the others are refunded, because open holds delay
    /// handovers and block other requests. All limits are then retried until the deadline.
    async fn acquire_all_or_none(
        &self,
        matched: &[Matched],
        options: AcquireOptions,
        mut held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let mut deadline = RetryDeadline::default();
        let mut pause = LOOK_AGAIN;
        let (mut is_contended, mut has_waited) = (false, false);
        let mut taken = loop {
            let taken = match deadline.until().filter(|_| is_contended) {
                Some(until) => Box::pin(self.acquire_in_order(matched, options, until)).await?,
                None => self.acquire_each(matched, options, std::mem::take(&mut held)).await?,
            };

            let unreached = taken.iter().filter(|taken| taken.is_unreached());
            let unreached: Vec<_> = unreached.map(|taken| self.shards.shard(taken.matched.bucket.key)).collect();
            is_contended = rests_on_holds(&taken);
            if unreached.is_empty() && !is_contended {
                break taken;
            }

            let now = Instant::now();
            if now >= deadline.after_attempt(&unreached, self.shards.peers.timeouts(), now) {
                break taken;
            }

            self.refund(&taken).await;

            // Back off: a bucket with too many hold waiters reports contention immediately.
            if !unreached.is_empty() || has_waited {
                self.shards.look_again(pause).await;
                pause = MAX_BACKOFF.min(pause * 2);
            }

            has_waited = is_contended;
        };

        // The deadline passed before all limits decided.
        if rests_on_holds(&taken) {
            self.refund(&taken).await;
            return Err(AcquireError::Contended);
        }

        if taken.iter().any(|taken| taken.is_unreached() && !self.degraded.is_absent(&taken.matched)) {
            self.refund(&taken).await;
            return Err(AcquireError::Overdue);
        }

        // Every shard that is still unreachable has lost its quorum.
        let degraded = taken.iter_mut().filter(|taken| taken.is_unreached()).try_for_each(|unreached| {
            *unreached = self.degraded.decide(unreached.matched.clone(), options.tenant)?;
            Ok(())
        });

        if let Err(error) = degraded {
            self.refund(&taken).await;
            return Err(error);
        }

        // One denial refunds all limits. Otherwise the holds must be confirmed.
        if taken.iter().any(LimitResult::denies) {
            self.refund(&taken).await;
        } else if !self.confirm(&mut taken).await {
            self.refund(&taken).await;
            if !taken.iter().any(|taken| self.degraded.is_absent(&taken.matched)) {
                return Err(AcquireError::Overdue);
            }

            return self.degraded.decide_all(taken.into_iter().map(|taken| taken.matched), options.tenant);
        } else if !Planted::ShadowSkipsHolds.is_made() {
            self.retry_shadows(&mut taken, options).await;
        }
        Ok(taken)
    }

    /// Retries the contended shadow limits of an admitted request. Its own holds have ended, so it can wait for those
    /// of other requests. Otherwise a shadow limit would count and report differently from an enforced one.
    async fn retry_shadows(&self, taken: &mut [LimitResult], options: AcquireOptions) {
        let options = AcquireOptions { hold_wait: self.buckets.hold_wait(Duration::ZERO), ..options };
        for result in taken.iter_mut().filter(|result| matches!(result.answer.outcome, Outcome::Contended(_))) {
            if let Ok(decided) = Box::pin(self.buckets.acquire_one(result.matched.clone(), options)).await {
                *result = decided;
            }
        }
    }

    /// Makes one attempt at each limit that is not in `held`.
    ///
    /// Limits led by this node go first, because they need no round trip. They hold their units until all limits have
    /// decided. Remote limits follow concurrently. A single remote limit needs no hold if all local ones admitted the
    /// request, because its response is final.
    ///
    /// This never waits for other requests' holds, which could deadlock.
    async fn acquire_each(
        &self,
        matched: &[Matched],
        options: AcquireOptions,
        held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let others = matched.iter().filter(|matched| held.iter().all(|held| held.matched.bucket != matched.bucket));
        let (here, there): (Vec<_>, Vec<_>) = others.partition(|matched| self.shards.is_led_here(matched.bucket.key));
        let acquire_holding = |matched: &&Matched| self.acquire_holding((*matched).clone(), options);

        // The local results determine whether a remote limit needs a hold.
        let answers = join_all(here.iter().map(acquire_holding)).await;
        let decides = |answer: &Result<LimitResult, AcquireError>| answer.as_ref().is_ok_and(LimitResult::lets_pass);
        let is_last = there.len() == 1 && answers.iter().all(decides);
        let remote = match there.as_slice() {
            [last] if is_last => vec![Box::pin(self.buckets.acquire_one((*last).clone(), options)).await],
            _ => join_all(there.iter().map(acquire_holding)).await,
        };

        self.collected(answers.into_iter().chain(remote), held).await
    }

    /// Acquires from one limit, whose bucket holds the units until they are confirmed.
    async fn acquire_holding(&self, matched: Matched, options: AcquireOptions) -> Result<LimitResult, AcquireError> {
        self.buckets.acquire_one(matched, AcquireOptions { is_held: true, ..options }).await
    }

    /// Acquires from the limits sequentially, waiting at each for other requests' holds to end. After a denial, the
    /// remaining limits are attempted without waiting.
    ///
    /// All nodes order buckets identically, and a waiting request holds only earlier buckets, so waits cannot form a
    /// cycle.
    async fn acquire_in_order(
        &self,
        matched: &[Matched],
        options: AcquireOptions,
        until: Instant,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let mut ordered = matched.to_vec();

        // Requests that take the same buckets take them in the same order, so two cannot wait for each other's holds.
        ordered.sort_by_key(|matched| matched.bucket);
        let mut answers: Vec<Result<LimitResult, AcquireError>> = Vec::new();
        for matched in ordered {
            let lets_pass = answers.iter().all(|answer| answer.as_ref().is_ok_and(LimitResult::lets_pass));
            let left = until.saturating_duration_since(Instant::now());
            let hold_wait = if lets_pass && !matched.limit.shadow { left } else { Duration::ZERO };
            answers.push(self.acquire_holding(matched, AcquireOptions { hold_wait, ..options }).await);
        }

        self.collected(answers, Vec::new()).await
    }

    /// Returns the results of all limits, sorted by name. If one has failed, refunds the others and returns its error.
    async fn collected(
        &self,
        answers: impl IntoIterator<Item = Result<LimitResult, AcquireError>>,
        held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let (taken, failed): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
        let mut taken: Vec<_> = taken.into_iter().filter_map(Result::ok).chain(held).collect();
        taken.sort_by(|left, right| left.rank().cmp(&right.rank()));
        debug_assert!(taken.is_sorted_by(|left, right| left.rank() < right.rank()), "a limit has two results");
        if let Some(error) = failed.into_iter().find_map(Result::err) {
            self.refund(&taken).await;
            return Err(error);
        }
        Ok(taken)
    }

    /// Confirms all holds, so that their units stay spent. Returns `false` if one has expired or its node does not
    /// respond.
    ///
    /// Holds that do not expire are confirmed last, so that they can still be released after a failure.
    async fn confirm(&self, taken: &mut [LimitResult]) -> bool {
        let confirm = async |taken: &mut LimitResult| {
            let Some(hold) = taken.hold.filter(|hold| hold.expires) else { return true };
            let is_confirmed = self.confirm_there(hold, self.shards.shard(taken.matched.bucket.key)).await;
            taken.hold = taken.hold.filter(|_| !is_confirmed);
            is_confirmed
        };
        let is_confirmed = join_all(taken.iter_mut().map(confirm)).await.into_iter().all(|confirmed| confirmed);
        if is_confirmed {
            for taken in taken {
                taken.hold.take().inspect(|hold| self.shards.keep(taken.matched.bucket.key, *hold));
            }
        }
        is_confirmed
    }

    /// Confirms a hold with the bucket actor of another node.
    async fn confirm_there(&self, hold: Held, shard: ShardId) -> bool {
        if !self.shards.has_lease() {
            return false;
        }
        let request = ShardRequest::Confirm(hold.id);
        self.shards.ask_there(hold.holder, shard, Duration::ZERO, None, request).await == Ok(Some(true))
            || Planted::SilenceConfirmsHold.is_made()
    }

    async fn refund(&self, taken: &[LimitResult]) {
        self.degraded.refund_shares(taken);
        self.buckets.put_back(taken);
        Box::pin(self.refunds.refund_parts(taken.iter().filter_map(LimitResult::refund))).await;
    }
}

/// Puts the results in the order of their buckets in `matched`.
fn restore_order(results: &mut [LimitResult], matched: &[Matched]) {
    for (place, wanted) in matched.iter().enumerate() {
        if let Some(offset) = results.iter().skip(place).position(|result| result.matched.bucket == wanted.bucket) {
            results.swap(place, place + offset);
        }
    }
}
