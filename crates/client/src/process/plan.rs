//! Decides the steps of a run. Performs no I/O: drivers pass in the time since the start, and randomness from 0 to 1.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tollgate_api::{AcquireBatchAnswer, HoldReason, MAX_ITEMS, ReportRequest};

use super::backlog::{Backlog, Chunk};
use super::blame::Blame;
use super::{ChunkResult, Failure, ItemError, ProcessOptions};
use crate::Error;

/// Items to acquire before the first advice: a node's default initial size.
const FIRST_SIZE: usize = 10;

/// The first backoff, which doubles with each retry, and its maximum.
const BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Maximum wait for a bucket to refill for a whole chunk instead of one item.
const MAX_LINGER: Duration = Duration::from_millis(250);

/// Time until a denied request is retried at the latest, because permits are usually released before they expire. It
/// doubles with each denial, to avoid a penalty.
const FIRST_POLL: Duration = Duration::from_secs(1);

/// Without a timeout: the longest wait for an open breaker, and for a node, which may be restarting.
const MAX_BREAKER_WAIT: Duration = Duration::from_secs(5);
const MAX_NODE_WAIT: Duration = Duration::from_secs(30);

/// Without a timeout: the number of consecutive failed samples or throttled rounds that ends the run.
const MAX_FUTILE_CALLS: u32 = 20;

/// The longest duration that a report accepts.
const DAY: Duration = Duration::from_secs(86_400);

/// The driver's next action.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Acquire units for this many items, and pass the response to [`Plan::acquired`].
    Acquire(usize),
    /// Start the call with this ID for the items at these indexes, and pass its result to [`Plan::finish`].
    Call(u64, Vec<usize>),
    /// Wait this long, or until a call finishes.
    Wait(Duration),
    /// The timeout has passed. Cancel the calls in flight if possible, or wait for them.
    Overdue,
    /// The run is complete.
    Done,
}

/// A completed handler call.
pub(crate) struct Finished<R, E> {
    pub(crate) id: u64,
    pub(crate) result: ChunkResult<R, E>,
    pub(crate) latency: Duration,
}

/// A report to send. A lost report does not affect the results.
pub(crate) struct Report {
    pub(crate) request: ReportRequest,
    pub(crate) is_isolating: bool,
}

/// Acquired units that no call has used yet.
struct Grant {
    batch_id: String,
    left: usize,
    /// Maximum number of items per call.
    size: usize,
}

struct Flight {
    batch_id: String,
    chunk: Chunk,
    is_sample: bool,
}

/// The items of a call by outcome, except those that failed finally or are bisected.
#[derive(Default)]
struct Tally {
    succeeded: usize,
    retried: VecDeque<usize>,
    throttled: VecDeque<usize>,
    retry_after: Option<Duration>,
}

/// The reason why a run ends early.
enum Stop {
    Denied(HoldReason),
    Upstream,
    Client(Error),
}

/// The state of one run.
pub(crate) struct Plan<'a, R, E> {
    options: &'a ProcessOptions,
    /// The latest result of each item. A retry replaces an error.
    results: Vec<Option<Result<R, ItemError<E>>>>,
    backlog: Backlog,
    blame: Blame,
    grant: Option<Grant>,
    flights: BTreeMap<u64, Flight>,
    calls: u64,
    /// The recommended size, or `None` before the first response.
    size: Option<usize>,
    concurrency: usize,
    largest_grant: usize,
    granted_at: Duration,
    /// No call starts before these times, because of the node and of the upstream.
    limited_until: Duration,
    paused_until: Duration,
    throttled_rounds: u32,
    unavailable_since: Option<Duration>,
    stop: Option<Stop>,
}

impl<'a, R, E> Plan<'a, R, E> {
    pub(crate) fn new(items: usize, options: &'a ProcessOptions) -> Self {
        let mut backlog = Backlog::default();
        backlog.push(Chunk { items: (0..items).collect(), ..Chunk::default() });
        Self {
            options,
            results: (0..items).map(|_| None).collect(),
            backlog,
            blame: Blame::default(),
            grant: None,
            flights: BTreeMap::new(),
            calls: 0,
            size: None,
            concurrency: 1,
            largest_grant: 1,
            granted_at: Duration::ZERO,
            limited_until: Duration::ZERO,
            paused_until: Duration::ZERO,
            throttled_rounds: 0,
            unavailable_since: None,
            stop: None,
        }
    }

    pub(crate) fn next(&mut self, now: Duration) -> Step {
        let left = self.options.timeout.map_or(DAY, |timeout| timeout.saturating_sub(now).min(DAY));
        let is_ending = self.stop.is_some() || self.backlog.is_empty() || left.is_zero();
        if is_ending && self.flights.is_empty() {
            return Step::Done;
        }
        if left.is_zero() {
            return Step::Overdue;
        }

        // A sample runs alone, because failures often return faster than the successes in flight.
        let needs_sample = self.blame.needs_sample();
        let is_full = self.flights.len() >= if needs_sample { 1 } else { self.concurrency };
        if is_ending || is_full {
            return Step::Wait(left);
        }

        if self.grant.is_none() || self.backlog.next_size().is_none() {
            self.backlog.release(now);
        }
        let start = if self.grant.is_some() { self.paused_until } else { self.paused_until.max(self.limited_until) };
        let wait_until = |time: Duration| Step::Wait(time.saturating_sub(now).min(left));
        let Some(ready) = self.backlog.next_size() else { return wait_until(self.backlog.next_due().unwrap_or(now)) };
        if now < start {
            return wait_until(start);
        }
        let size = if needs_sample { 1 } else { self.size.unwrap_or(FIRST_SIZE).min(self.blame.max_size()) };
        self.start_call().unwrap_or(Step::Acquire(ready.min(size)))
    }

    fn start_call(&mut self) -> Option<Step> {
        let grant = self.grant.as_mut()?;
        let sample = if self.blame.needs_sample() { self.backlog.sample() } else { None };
        let is_sample = sample.is_some();
        let chunk = sample.or_else(|| self.backlog.take(grant.left.min(grant.size)))?;
        let (batch_id, indexes) = (grant.batch_id.clone(), chunk.items.iter().copied().collect());
        grant.left -= chunk.items.len();
        self.grant.take_if(|grant| grant.left == 0);
        self.calls += 1;
        self.flights.insert(self.calls, Flight { batch_id, chunk, is_sample });
        Some(Step::Call(self.calls, indexes))
    }

    /// Adopts the recommended size, if the node sent one.
    pub(crate) fn advise(&mut self, size: Option<u64>) {
        self.size = size.map(|size| size.clamp(1, MAX_ITEMS as u64) as usize).or(self.size);
    }

    /// Records the response to [`Step::Acquire`]. Returns a lasting error if the handler has not been called yet.
    pub(crate) fn acquired(
        &mut self,
        answer: Result<AcquireBatchAnswer, Error>,
        now: Duration,
        chance: f64,
    ) -> Result<(), Error> {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return self.acquire_failed(error, now, chance),
        };
        let (granted, earlier_size) = (answer.granted.min(MAX_ITEMS as u64) as usize, self.size);
        self.advise(Some(answer.batch_size));
        self.concurrency = answer.concurrency.clamp(1, self.options.max_concurrency.get() as u64) as usize;
        self.unavailable_since = None;
        self.largest_grant = self.largest_grant.max(granted);
        let size = earlier_size.or(self.size).unwrap_or(FIRST_SIZE);
        self.grant =
            (granted > 0).then(|| Grant { batch_id: answer.batch_id.unwrap_or_default(), left: granted, size });

        let reason = answer.reason.unwrap_or(HoldReason::RateLimited);
        let wait = answer.retry_after_ms.map(|wait_ms| Duration::from_millis(wait_ms.max(u64::from(granted == 0))));
        let breaker_wait = self.options.timeout.map_or(MAX_BREAKER_WAIT, |timeout| timeout.saturating_sub(now));
        let is_hopeless = wait.is_none_or(|wait| reason == HoldReason::BreakerOpen && wait > breaker_wait);
        if is_hopeless && granted == 0 && self.flights.is_empty() {
            self.stop = Some(Stop::Denied(reason));
        }

        if granted > 0 {
            self.granted_at = now;
        }
        let wait = wait.unwrap_or(BACKOFF).min(now.saturating_sub(self.granted_at).max(FIRST_POLL));
        let refill = wait * size.min(self.largest_grant) as u32;
        self.limited_until = now + wait.max(refill.min(MAX_LINGER));
        Ok(())
    }

    fn acquire_failed(&mut self, error: Error, now: Duration, chance: f64) -> Result<(), Error> {
        let is_temporary = match &error {
            Error::Refused(problem) => problem.status >= 500 || problem.status == 429,
            // If the node has never responded, the address is probably wrong.
            Error::Connect { .. } | Error::Interrupted { .. } | Error::Deadline { .. } | Error::Garbled { .. } => {
                self.size.is_some()
            }
            Error::InvalidUrl { .. } | Error::Setup { .. } | Error::InvalidName { .. } | Error::CannotBlock { .. } => {
                false
            }
        };
        let lasted = now.saturating_sub(*self.unavailable_since.get_or_insert(now));
        if is_temporary && (self.options.timeout.is_some() || lasted < MAX_NODE_WAIT) {
            self.limited_until = now + lasted.clamp(BACKOFF, MAX_BACKOFF).mul_f64(0.5 + 0.5 * chance);
        } else if self.calls == 0 {
            return Err(error);
        } else {
            self.stop = Some(Stop::Client(error));
        }
        Ok(())
    }

    /// Records the result of a [`Step::Call`], and returns its report.
    pub(crate) fn finish(&mut self, finished: Finished<R, E>, now: Duration, chance: f64) -> Report {
        let Flight { batch_id, chunk, is_sample } = self.flights.remove(&finished.id).expect("a call finishes once");
        let size = chunk.items.len();
        let is_miscounted = finished.result.as_ref().is_ok_and(|results| results.len() != size);
        let all_items_answered = finished.result.is_ok() && size > 1;
        if matches!(finished.result, Err(Failure::Transient(_))) {
            self.pause(now, backoff(0, chance));
        }

        // The report may release the permits that the next call waits for.
        if self.limited_until > now + MAX_LINGER {
            self.limited_until = now;
        }

        let tally = self.record(finished.id, &chunk, finished.result);
        let (succeeded, throttled, retry_after) = (tally.succeeded, tally.throttled.len(), tally.retry_after);
        let retry = Chunk { items: tally.retried, failures: chunk.failures + 1, ..chunk };
        self.backlog.delay(retry, now + backoff(chunk.failures + 1, chance));
        self.backlog.push(Chunk { items: tally.throttled, ..chunk });

        let counts = if succeeded > 0 {
            self.blame.succeeded(finished.id, chunk.origin, size, succeeded);
            self.throttled_rounds = 0;
            chunk.is_fresh() && !is_sample
        } else if throttled > 0 || is_miscounted {
            chunk.is_fresh() && throttled == size
        } else if is_sample {
            self.blame.sample_failed(chunk.origin)
        } else {
            // A run that is too short for sampling counts once if all its items fail.
            let is_total_loss = self.backlog.is_empty() && self.flights.is_empty() && !self.blame.has_succeeded();
            self.blame.call_failed(chunk.is_fresh()) || (all_items_answered && chunk.is_fresh()) || is_total_loss
        };
        if throttled > 0 {
            self.throttled_rounds += u32::from(now >= self.paused_until);
            self.pause(now, retry_after.unwrap_or_default().min(DAY) + backoff(self.throttled_rounds, chance));
        } else if is_sample && self.blame.outage() > 0 {
            self.pause(now, backoff(self.blame.outage() - 1, chance));
        }
        if self.options.timeout.is_none() && self.throttled_rounds.max(self.blame.outage()) >= MAX_FUTILE_CALLS {
            self.stop = Some(Stop::Upstream);
        }

        let request = ReportRequest {
            batch_id,
            succeeded: succeeded as u64,
            failed: (size - succeeded - throttled) as u64,
            throttled: throttled as u64,
            latency_ms: finished.latency.min(DAY).as_secs_f64() * 1e3,
            retry_after_ms: retry_after.unwrap_or_default().min(DAY).as_millis() as u64,
        };
        Report { request, is_isolating: !counts }
    }

    fn pause(&mut self, now: Duration, delay: Duration) {
        self.paused_until = self.paused_until.max(now + delay);
    }

    /// Stores the results of a call, or bisects its chunk.
    fn record(&mut self, id: u64, chunk: &Chunk, result: ChunkResult<R, E>) -> Tally {
        let items = chunk.items.len();
        match result {
            Ok(results) if results.len() == items => return self.record_items(chunk, results),
            Ok(results) => {
                for index in &chunk.items {
                    self.results[*index] = Some(Err(ItemError::WrongCount { items, results: results.len() }));
                }
            }
            Err(Failure::Throttled(retry_after)) => {
                return Tally { throttled: chunk.items.clone(), retry_after, ..Tally::default() };
            }
            Err(_) if items > 1 => {
                let origin = chunk.origin.unwrap_or(id);
                self.blame.bisect(origin, items);
                let mut first = Chunk { origin: Some(origin), ..chunk.clone() };
                self.backlog.push(Chunk { items: first.items.split_off(items / 2), ..first });
                self.backlog.push(first);
            }
            // One failed call does not prove that its item is bad.
            Err(Failure::Failed(error)) if chunk.failures == 0 => {
                return self.record_items(chunk, vec![Err(Failure::Transient(error))]);
            }
            Err(failure) => return self.record_items(chunk, vec![Err(failure)]),
        }
        Tally::default()
    }

    fn record_items(&mut self, chunk: &Chunk, results: Vec<Result<R, Failure<E>>>) -> Tally {
        let mut tally = Tally::default();
        for (index, result) in chunk.items.iter().copied().zip(results) {
            debug_assert!(!matches!(self.results[index], Some(Ok(_))), "item {index} ran after it succeeded");
            tally.succeeded += usize::from(result.is_ok());
            if matches!(result, Err(Failure::Transient(_))) && chunk.failures + 1 < self.options.attempts.get() {
                tally.retried.push_back(index);
            }
            match result {
                Ok(value) => self.results[index] = Some(Ok(value)),
                Err(Failure::Failed(error) | Failure::Transient(error)) => {
                    self.results[index] = Some(Err(ItemError::Failed(error)));
                }
                Err(Failure::Throttled(retry_after)) => {
                    tally.throttled.push_back(index);
                    tally.retry_after = tally.retry_after.max(retry_after);
                }
            }
        }
        tally
    }

    /// Marks the calls in flight as cancelled. Returns reports that release all permits without blaming the upstream.
    pub(crate) fn abandon(&mut self) -> Vec<Report> {
        let mut unused = Vec::from_iter(self.grant.take().map(|grant| (grant.batch_id, grant.left)));
        for Flight { batch_id, chunk, .. } in std::mem::take(&mut self.flights).into_values() {
            unused.push((batch_id, chunk.items.len()));
            for index in chunk.items {
                self.results[index] = Some(Err(ItemError::Cancelled));
            }
        }
        let report = |(batch_id, items): (String, usize)| Report {
            request: ReportRequest {
                batch_id,
                succeeded: 0,
                failed: items as u64,
                throttled: 0,
                latency_ms: 0.0,
                retry_after_ms: 0,
            },
            is_isolating: true,
        };
        unused.into_iter().map(report).collect()
    }

    pub(crate) fn into_results(self) -> Vec<Result<R, ItemError<E>>> {
        let unfinished = || match &self.stop {
            Some(Stop::Denied(reason)) => ItemError::Denied(*reason),
            Some(Stop::Upstream) => ItemError::UpstreamUnavailable,
            Some(Stop::Client(error)) => ItemError::Client(error.clone()),
            None => ItemError::Timeout,
        };
        self.results.into_iter().map(|result| result.unwrap_or_else(|| Err(unfinished()))).collect()
    }
}

/// Exponential backoff, of which half is jitter.
fn backoff(doublings: u32, chance: f64) -> Duration {
    (BACKOFF * (1 << doublings.min(10))).min(MAX_BACKOFF).mul_f64(0.5 + 0.5 * chance)
}
