//! Decides a run of immediate requests without a future or task for each.
//!
//! All bucket requests are sent together, so each node gets one message. Usually the responses are final. A request
//! continues separately after a leader change, on contention, or if a hold needs a confirmation.

mod stages;

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use smallvec::SmallVec;
use tokio::time::Instant;
use tollgate_peers::census::Census;
use tollgate_peers::environment::Event;
use tollgate_peers::peers::wire::Feature;
use tollgate_peers::shard::batch_reply::BatchReplies;
use tollgate_shard::{Answer, Outcome, ShardResponse};

use self::stages::Staged;
use crate::all_or_none::{AllOrNone, AwaitedVerdict};
use crate::bucket_client::{AcquireOptions, AskedAt};
use crate::direct::Deferred;
use crate::limit_result::{LimitResult, Refund, verdict};
use crate::request::{Resolved, ttl_ns};
use crate::shard_client::ShardLocation;
use crate::verdict::{AcquireError, Verdict};

type Decided = Result<Verdict, AcquireError>;

/// A run in flight. If the client disconnects, dropping it refunds the units acquired by the first attempts.
pub(crate) struct Batch<'a> {
    services: &'a Arc<AllOrNone>,
    requests: &'a [Deferred<'a>],
    census: &'a Census,
    asked_at: AskedAt,
    until: Instant,
    replies: Arc<BatchReplies>,
    /// One for each request.
    entries: SmallVec<[Entry; 1]>,
    /// The outstanding responses of all entries.
    missing: usize,
    results: Vec<LimitResult>,
    /// One for each request. It is an error until the request is decided.
    verdicts: Vec<Decided>,
    /// Indexes of the requests that continue separately: `retried` have one limit, `resumed` have several.
    retried: Vec<usize>,
    resumed: Vec<(usize, AwaitedVerdict<'a>)>,
}

struct Entry {
    /// The request's range in [`Batch::results`].
    results: Range<usize>,
    /// The number of outstanding responses.
    missing: usize,
    staged: Option<Staged>,
}

impl<'a> Batch<'a> {
    /// Returns whether a request can be part of a run.
    pub(crate) fn takes(Deferred { request, buckets, .. }: &Deferred<'_>) -> bool {
        request.patience.is_zero() && !buckets.is_empty() && buckets.iter().all(|bucket| !bucket.limit.shadow)
    }

    /// Sends the requests, in their order. The caller has checked the lease and the version of their limits.
    pub(crate) fn send(services: &'a Arc<AllOrNone>, census: &'a Census, requests: &'a [Deferred<'a>]) -> Self {
        let buckets = requests.iter().map(|request| request.buckets.len()).sum();
        let mut batch = Self {
            services,
            requests,
            census,
            asked_at: services.buckets.asked_now(),
            until: Instant::now() + services.shards.deadline(),
            replies: BatchReplies::new(buckets),
            entries: SmallVec::with_capacity(requests.len()),
            missing: 0,
            results: Vec::with_capacity(buckets),
            verdicts: vec![Err(AcquireError::Unavailable); requests.len()],
            retried: Vec::new(),
            resumed: Vec::new(),
        };
        (0..requests.len()).for_each(|place| batch.send_request(place));
        batch
    }

    /// The verdicts, in the order of the requests.
    pub(crate) async fn verdicts(&mut self) -> Vec<Decided> {
        // A request must not hold units while it waits for other requests, which may wait for those units.
        let is_eager = 1 < self.requests.len() && self.requests.len() < self.results.len();
        while self.missing > 0 {
            let least = if is_eager { 1 } else { self.missing };
            let arrived = poll_fn(|context| self.replies.poll_take(context, least)).await;
            arrived.iter().for_each(|(index, answer)| self.receive(*index, answer));
        }

        if !self.retried.is_empty() || !self.resumed.is_empty() {
            Box::pin(self.await_stragglers()).await;
        }
        self.services.degraded.persist(&mut self.verdicts).await;
        std::mem::take(&mut self.verdicts)
    }

    fn options(&self, place: usize) -> AcquireOptions {
        let Deferred { request, limits, buckets, .. } = self.requests[place];
        let mut options = AcquireOptions {
            is_part: buckets.len() > 1,
            keeps_order: !request.keyed.is_empty(),
            may_draw: request.reserve.is_none(),
            reserve: request.reserve,
            tenant: request.tenant,
            ttl_ns: Some(ttl_ns(buckets.iter().map(|bucket| &**bucket.limit), request.reserve)),
            ..AcquireOptions::new(limits.version())
        };
        if !options.is_part {
            options.hold_wait = self.services.buckets.hold_wait(request.patience);
        }
        options
    }

    fn results_of(&self, place: usize) -> &[LimitResult] {
        &self.results[self.entries[place].results.clone()]
    }

    fn send_request(&mut self, place: usize) {
        let (buckets, first) = (self.requests[place].buckets, self.results.len());
        self.results.extend(buckets.iter().map(|bucket| LimitResult::of(bucket.to_matched(), Answer::UNAVAILABLE)));
        self.entries.push(Entry { results: first..self.results.len(), missing: 0, staged: None });
        self.send_round(place, self.first_stage(place), self.until);
    }

    /// Starts a round trip of a request: a stage, or else an ordinary attempt at all its buckets.
    fn send_round(&mut self, place: usize, staged: Option<Staged>, until: Instant) {
        self.entries[place].staged = staged;
        match staged {
            Some(staged) => self.send_stage(place, staged, until),
            None => self.send_attempt(place, until),
        }
        self.advance(place);
    }

    fn send_attempt(&mut self, place: usize, until: Instant) {
        let (buckets, options) = (self.requests[place].buckets, self.options(place));
        let first = self.entries[place].results.start;
        for result in &mut self.results[first..][..buckets.len()] {
            if let Some(drawn) = self.services.buckets.draw(&result.matched, &options) {
                *result = drawn;
            }
        }

        // The last bucket needs no hold if all others have admitted. So a remote one goes last.
        let is_remote = |result: &LimitResult| {
            options.is_part && result.drawn.is_none() && !self.services.shards.is_led_here(result.matched.bucket.key)
        };
        let last = self.results_of(place).iter().position(is_remote).unwrap_or(0);
        let (mut have_admitted, mut may_last) = (true, self.census.all_support(Feature::LastingHolds));
        for index in (0..buckets.len()).filter(|index| *index != last).chain([last]) {
            if self.results[first + index].drawn.is_some() {
                continue;
            }
            let options = AcquireOptions { is_held: index != last || !have_admitted, may_last, ..options };
            self.ask(place, index, &buckets[index], &options, until);
            have_admitted &= self.results[first + index].lets_pass();
            may_last &= !self.results[first + index].denies();
        }
    }

    /// Sends the request for the bucket at `offset` of an entry, and stores the response if it is immediate.
    fn ask(&mut self, place: usize, offset: usize, bucket: &Resolved<'_>, options: &AcquireOptions, until: Instant) {
        let index = self.entries[place].results.start + offset;
        let AllOrNone { shards, buckets, .. } = &**self.services;
        let shard = shards.shard(bucket.bucket.key);
        let hold = options.is_held.then(|| buckets.new_hold());
        let request = || options.acquire_resolved(bucket, 0, 0, hold);
        match shards.locate_leased(shard) {
            Some(ShardLocation::Here(inbox)) => {
                let request = request();
                // A request with one limit has just been tried directly.
                if options.is_part
                    && let Some(ShardResponse::Acquired(answer)) = shards.slots[shard as usize].respond(&request)
                {
                    return self.results[index].set_answer(&answer);
                }
                inbox.ask_in(request, self.replies.slot(index));
            }
            _ if let Some(denied) = buckets.recall_denial(&self.results[index].matched, self.asked_at) => {
                return self.results[index].set_answer(&denied);
            }
            Some(ShardLocation::There(node)) => {
                shards.environment.events.on(Event::Forwarded { shard });
                shards.outboxes.to(node).ask_in(shard, request(), self.replies.slot(index), until);
            }
            None => return self.results[index].set_answer(&Answer::UNAVAILABLE),
        }
        self.entries[place].missing += 1;
        self.missing += 1;
    }

    fn receive(&mut self, index: usize, answer: &Answer) {
        self.services.buckets.remember_denial(&self.results[index].matched, answer, self.asked_at);
        self.results[index].set_answer(answer);
        let place = self.entries.partition_point(|entry| entry.results.end <= index);
        self.entries[place].missing -= 1;
        self.missing -= 1;
        self.advance(place);
    }

    /// Continues a request if its round trip is complete.
    fn advance(&mut self, place: usize) {
        let Entry { missing: 0, staged, .. } = self.entries[place] else { return };
        self.note_bottlenecks(place);
        match staged {
            Some(staged) => self.end_stage(place, staged),
            None => self.conclude(place),
        }
    }

    /// Ends the holds of a request whose responses have all arrived.
    fn conclude(&mut self, place: usize) {
        let results = self.results_of(place);
        let is_denied = results.iter().any(LimitResult::denies);
        let is_final = |result: &LimitResult| match result.answer.outcome {
            Outcome::Admitted(..) => is_denied || result.is_secured(),
            outcome => matches!(outcome, Outcome::Denied(_)),
        };
        if !results.iter().all(is_final) {
            return self.conclude_unusual(place);
        }

        if is_denied {
            self.refund(results);
        } else {
            for result in results {
                result.hold.inspect(|hold| self.services.shards.keep(result.matched.bucket.key, *hold));
            }
        }
        self.verdicts[place] = Ok(self.verdict(place, results));
    }

    #[cold]
    fn conclude_unusual(&mut self, place: usize) {
        let (results, options) = (self.results_of(place), self.options(place));
        if matches!(results, [only] if only.is_unreached()) {
            return self.retried.push(place);
        }

        let mut judged = Vec::with_capacity(results.len());
        for result in results {
            match self.services.buckets.judge(result.matched.clone(), options, result.answer) {
                Ok(next) => judged.push(LimitResult { drawn: result.drawn.clone(), ..next }),
                Err(error) => {
                    self.services.degraded.refund_shares(&judged);
                    self.refund(results);
                    self.verdicts[place] = Err(error);
                    return;
                }
            }
        }
        if options.is_part {
            self.resumed.push((place, self.services.resume(judged, options)));
        } else {
            self.verdicts[place] = Ok(self.verdict(place, &judged));
        }
    }

    async fn await_stragglers(&mut self) {
        self.retried.sort_unstable();
        let retry = async |place: usize| {
            let result = self
                .services
                .buckets
                .acquire_one(self.requests[place].buckets[0].to_matched(), self.options(place))
                .await;
            (place, result.map(|result| self.verdict(place, &[result])))
        };
        for (place, verdict) in join_all(self.retried.clone().into_iter().map(retry)).await {
            self.verdicts[place] = verdict;
        }
        while let Some((place, verdict)) = self.resumed.pop() {
            self.verdicts[place] = verdict.await;
        }
    }

    fn verdict(&self, place: usize, results: &[LimitResult]) -> Verdict {
        verdict(results, self.requests[place].request.reserve, |key| self.services.shards.shard(key))
    }

    fn refund(&self, results: &[LimitResult]) {
        self.services.buckets.put_back(results);
        results.iter().filter_map(LimitResult::refund).for_each(|refund| self.services.refunds.tell_refund(&refund));
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        if self.verdicts.is_empty() {
            return;
        }
        self.replies.abandon().iter().for_each(|(index, answer)| self.results[*index].set_answer(answer));
        for entry in self.entries.iter().filter(|entry| entry.missing > 0) {
            self.refund(&self.results[entry.results.clone()]);
        }
        for part in self.verdicts.iter().flatten().flat_map(|verdict| &verdict.parts) {
            self.services.refunds.tell_refund(&Refund { receipt: part.receipt, hold: None });
        }
    }
}
