//! Requests that meet several limits: units of all of them, or of none.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tollgate_limiter::{Matched, Planted, ShardId};
use tollgate_peers::span::duration;
use tollgate_shard::{Held, Outcome, ShardRequest};

use crate::bucket_client::{AcquireOptions, BucketClient};
use crate::degraded::DegradedMode;
use crate::limit_result::{LimitResult, Refund, rests_on_holds, verdict, with_turn};
use crate::refunds::Refunds;
use crate::reservation::Part;
use crate::shard_client::{LOOK_AGAIN, ShardClient};
use crate::verdict::{AcquireError, Verdict};

/// Where a client waits for the verdict on its request.
type Client = oneshot::Sender<Result<Verdict, AcquireError>>;

/// The verdict on a request of several limits, which its client may not live to hear: then what it took goes back.
pub(crate) struct AwaitedVerdict<'a> {
    all_or_none: &'a Arc<AllOrNone>,
    verdict: oneshot::Receiver<Result<Verdict, AcquireError>>,
}

impl Future for AwaitedVerdict<'_> {
    type Output = Result<Verdict, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let verdict = Pin::new(&mut self.verdict).poll(context);

        // The task that decides has failed, or the node stops.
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

/// Takes from all limits of a request or from none.
pub struct AllOrNone {
    pub shards: Arc<ShardClient>,
    pub buckets: Arc<BucketClient>,
    pub degraded: Arc<DegradedMode>,
    pub refunds: Arc<Refunds>,
}

impl AllOrNone {
    /// Decides a request for a client. If the client departs, all that was taken goes back.
    pub async fn decide(
        self: &Arc<Self>,
        matched: Vec<Matched>,
        options: AcquireOptions,
        until: Instant,
    ) -> Result<Verdict, AcquireError> {
        debug_assert!(matched.len() > 1, "one limit alone needs no holds");
        let (client, verdict) = oneshot::channel();
        let mut deciding = Arc::clone(self).serve(matched, Vec::new(), options, until, client);

        // Begun here, so that requests reach their buckets in the order in which they came; then in a task of its own, so that a client that
        // departs leaves no limit charged without the others.
        if poll_fn(|context| Poll::Ready(deciding.as_mut().poll(context))).await.is_pending() {
            tokio::spawn(deciding);
        }

        AwaitedVerdict { all_or_none: self, verdict }.await
    }

    /// Completes an immediate request whose limits have all been asked once.
    pub(crate) fn resume(self: &Arc<Self>, asked: Vec<LimitResult>, options: AcquireOptions) -> AwaitedVerdict<'_> {
        let ((client, verdict), matched) =
            (oneshot::channel(), asked.iter().map(|result| result.matched.clone()).collect());
        tokio::spawn(Arc::clone(self).serve(matched, asked, options, Instant::now(), client));
        AwaitedVerdict { all_or_none: self, verdict }
    }

    /// The task that decides a request, of which `asked` has the results so far.
    fn serve(
        self: Arc<Self>,
        matched: Vec<Matched>,
        asked: Vec<LimitResult>,
        options: AcquireOptions,
        until: Instant,
        mut client: Client,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let taken = self.acquire_patiently(matched, asked, options, until, &mut client).await;
            let is_admitted = taken.as_ref().is_ok_and(|taken| !taken.iter().any(LimitResult::denies));
            let verdict = match taken {
                // The client is gone: units that nobody uses are given back.
                Ok(taken) if is_admitted && client.is_closed() => return self.refund(&taken).await,
                taken => taken.map(|taken| self.verdict(&taken, options)),
            };

            if let Err(Ok(unheard)) = client.send(verdict) {
                self.refund_verdict(&unheard).await;
            }
        })
    }

    /// Gives back what a verdict took that nobody has heard of.
    async fn refund_verdict(&self, verdict: &Verdict) {
        let refund = |part: &Part| Refund { receipt: part.receipt, hold: None };
        Box::pin(self.refunds.refund_parts(verdict.parts.iter().map(refund))).await;
    }

    fn verdict(&self, taken: &[LimitResult], options: AcquireOptions) -> Verdict {
        verdict(taken, options.reserve, |key| self.shards.shard(key))
    }

    /// Takes from all limits or none, waiting for its turn at one after the other as long as the patience lasts and the client has not
    /// departed.
    async fn acquire_patiently(
        &self,
        matched: Vec<Matched>,
        mut held: Vec<LimitResult>,
        options: AcquireOptions,
        until: Instant,
        client: &mut Client,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        loop {
            let taken = match self.acquire_all_or_none(&matched, options, std::mem::take(&mut held)).await {
                // What others hold may end while it is patient.
                Err(AcquireError::Contended) if Instant::now() < until && !client.is_closed() => continue,
                taken => taken?,
            };

            // It waits at the limit that denies longest.
            let denials = taken.iter().filter(|taken| taken.denies());
            let longest = denials.max_by_key(|taken| taken.status().map_or(0, |status| status.retry_after_ns));
            let Some(status) = longest.and_then(LimitResult::status) else { return Ok(taken) };
            let left = until.saturating_duration_since(Instant::now());
            let blocking = longest.map(|taken| taken.matched.clone());
            let in_time = duration(status.retry_after_ns) <= left;

            // A permit comes back when its holder is done, which nobody can foretell.
            let patient = in_time || blocking.as_ref().is_some_and(|matched| matched.limit.algorithm.is_of_permits());
            let Some(blocking) = blocking.filter(|_| patient && !left.is_zero()) else { return Ok(taken) };

            // While it waits there it holds nothing of the others.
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

    /// Wait of a request for its turn at one limit while nothing of the others is held.
    fn turn_options(&self, options: AcquireOptions, patience: Duration) -> AcquireOptions {
        AcquireOptions { patience, hold_wait: self.buckets.hold_wait(patience), is_held: true, ..options }
    }

    /// Takes from all limits or from none; `held` has the results of those that were asked already.
    ///
    /// While one of them has no leader, or cannot decide because of what others hold, nothing is kept of the rest: theirs may be about to
    /// hand over, and wait for what may come back, and others may wait for what is held here. All are asked again, until the deadline.
    async fn acquire_all_or_none(
        &self,
        matched: &[Matched],
        options: AcquireOptions,
        mut held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let mut until = None;
        let mut pause = LOOK_AGAIN;
        let (mut is_contended, mut has_waited) = (false, false);
        let mut taken = loop {
            let taken = match until.filter(|_| is_contended) {
                Some(until) => Box::pin(self.acquire_in_order(matched, options, until)).await?,
                None => self.acquire_each(matched, options, std::mem::take(&mut held)).await?,
            };

            let is_unreached = taken.iter().any(LimitResult::is_unreached);
            is_contended = rests_on_holds(&taken);
            let mut is_late = || Instant::now() >= *until.get_or_insert_with(|| Instant::now() + self.shards.deadline);
            if !(is_unreached || is_contended) || is_late() {
                break taken;
            }

            self.refund(&taken).await;

            // Where too many wait for what others hold, a bucket answers that at once.
            if is_unreached || has_waited {
                self.shards.look_again(pause).await;
                pause *= 2;
            }

            has_waited = is_contended;
        };

        // The deadline has passed without a decision by all.
        if rests_on_holds(&taken) {
            self.refund(&taken).await;
            return Err(AcquireError::Contended);
        }

        if taken.iter().any(|taken| taken.is_unreached() && !self.degraded.is_absent(&taken.matched)) {
            self.refund(&taken).await;
            return Err(AcquireError::Overdue);
        }

        // The quorums of those that are left unreached are absent.
        let degraded = taken.iter_mut().filter(|taken| taken.is_unreached()).try_for_each(|unreached| {
            *unreached = self.degraded.decide(unreached.matched.clone(), options.tenant)?;
            Ok(())
        });

        if let Err(error) = degraded {
            self.refund(&taken).await;
            return Err(error);
        }

        // A denial by one takes from none; without one, what is held has to be confirmed.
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

    /// Decides the shadow limits of an admitted request that met the holds of other requests. The request holds nothing any more,
    /// so it can wait for their outcome. Otherwise a shadow limit would count and report differently from an enforced one.
    async fn retry_shadows(&self, taken: &mut [LimitResult], options: AcquireOptions) {
        let options = AcquireOptions { hold_wait: self.buckets.hold_wait(Duration::ZERO), ..options };
        for result in taken.iter_mut().filter(|result| matches!(result.answer.outcome, Outcome::Contended(_))) {
            if let Ok(decided) = Box::pin(self.buckets.acquire_one(result.matched.clone(), options)).await {
                *result = decided;
            }
        }
    }

    /// Asks all limits once, except those in `held`.
    ///
    /// Limits that this node leads are asked first, which costs no network, and hold their units until all have decided. What other nodes lead is
    /// asked all at once. If there is only one of those and nothing has denied, its answer decides, and it need not hold.
    ///
    /// Nothing waits here for what others hold: two requests that each hold what the other waits for would wait for ever.
    async fn acquire_each(
        &self,
        matched: &[Matched],
        options: AcquireOptions,
        held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let others = matched.iter().filter(|matched| held.iter().all(|held| held.matched.bucket != matched.bucket));
        let (here, there): (Vec<_>, Vec<_>) = others.partition(|matched| self.shards.is_led_here(matched.bucket.key));
        let acquire_holding = |matched: &&Matched| self.acquire_holding((*matched).clone(), options);

        // Those that are led here cost no network, and tell whether the others need to hold.
        let answers = join_all(here.iter().map(acquire_holding)).await;
        let decides = |answer: &Result<LimitResult, AcquireError>| answer.as_ref().is_ok_and(LimitResult::lets_pass);
        let is_last = there.len() == 1 && answers.iter().all(decides);
        let remote = match there.as_slice() {
            [last] if is_last => vec![Box::pin(self.buckets.acquire_one((*last).clone(), options)).await],
            _ => join_all(there.iter().map(acquire_holding)).await,
        };

        self.collected(answers.into_iter().chain(remote), held).await
    }

    /// Takes from one limit, whose bucket holds the units until they are confirmed.
    async fn acquire_holding(&self, matched: Matched, options: AcquireOptions) -> Result<LimitResult, AcquireError> {
        self.buckets.acquire_one(matched, AcquireOptions { is_held: true, ..options }).await
    }

    /// Takes from one limit after the other, waiting at each for the outcome of what others hold there. Once one denies, the rest are asked
    /// without waiting.
    ///
    /// A request that waits so holds only buckets before the one that it waits at, in one order for all nodes, so nobody waits in a circle.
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

    /// Answers of all limits, in the order of their names. If one could not be asked, what was taken of the others goes back.
    async fn collected(
        &self,
        answers: impl IntoIterator<Item = Result<LimitResult, AcquireError>>,
        held: Vec<LimitResult>,
    ) -> Result<Vec<LimitResult>, AcquireError> {
        let (taken, failed): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
        let mut taken: Vec<_> = taken.into_iter().filter_map(Result::ok).chain(held).collect();
        taken.sort_by(|left, right| left.rank().cmp(&right.rank()));
        debug_assert!(taken.is_sorted_by(|left, right| left.rank() < right.rank()), "a limit has answered twice");
        if let Some(error) = failed.into_iter().find_map(Result::err) {
            self.refund(&taken).await;
            return Err(error);
        }
        Ok(taken)
    }

    /// Has all holds count for good, and ends those that do; `false` when one has expired, or its node does not answer.
    ///
    /// Those that do not expire are confirmed last: until then they can be released.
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

    /// Asks the bucket actor of another node to have what it holds count for good.
    async fn confirm_there(&self, hold: Held, shard: ShardId) -> bool {
        if !self.shards.has_lease() {
            return false;
        }
        let request = ShardRequest::Confirm(hold.id);
        self.shards.ask_there(hold.holder, shard, Duration::ZERO, None, request).await == Ok(Some(true))
    }

    async fn refund(&self, taken: &[LimitResult]) {
        self.degraded.refund_shares(taken);
        Box::pin(self.refunds.refund_parts(taken.iter().filter_map(LimitResult::refund))).await;
    }
}
