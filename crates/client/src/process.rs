//! Runs a handler over many items in adaptive batches. See [`Api::process`].

mod backlog;
mod blame;
mod options;
mod outcome;
pub(crate) mod plan;

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};
use tollgate_api::AcquireBatchAnswer;

pub use options::ProcessOptions;
pub use outcome::{ChunkResult, Failure, ItemError};
use plan::{Finished, Plan, Report, Step};

use crate::{Api, Error, Target};

impl<T: Target> Api<T> {
    /// Calls `handler` with chunks of `items`, at the recommended size and concurrency. Returns a result for each item,
    /// in order.
    ///
    /// Every call, including a retry, first acquires units for its items and waits if a limit requires it. A failed
    /// chunk is bisected down to the bad items. An item that succeeded is never passed to the handler again.
    ///
    /// Dropping the future cancels the calls in flight. Their concurrency permits expire after the limit's `ttl`.
    ///
    /// ```no_run
    /// use tollgate_client::process::{Failure, ProcessOptions};
    ///
    /// # async fn run(client: tollgate_client::Client) -> Result<(), tollgate_client::Error> {
    /// let parse = |texts: Vec<&'static str>| async move {
    ///     Ok(texts.iter().map(|text| text.parse::<u32>().map_err(Failure::Failed)).collect())
    /// };
    /// let results = client.process(&["1", "two"], parse, &ProcessOptions::new("numbers")).await?;
    /// assert!(results[0].is_ok() && results[1].is_err());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails only before the handler's first call; see [`Api`]. Later errors become [`ItemError::Client`].
    pub async fn process<I: Clone, R, E, F: Future<Output = ChunkResult<R, E>>>(
        &self,
        items: &[I],
        mut handler: impl FnMut(Vec<I>) -> F,
        options: &ProcessOptions,
    ) -> Result<Vec<Result<R, ItemError<E>>>, Error> {
        let (mut plan, started) = (Plan::new(items.len(), options), Instant::now());
        let mut calls = Calls { running: FuturesUnordered::new(), finished: VecDeque::new() };

        // New units are used before a finished call changes the next chunk.
        let mut has_acquired = false;
        loop {
            while !std::mem::take(&mut has_acquired)
                && let Some(finished) = calls.finished.pop_front()
            {
                let report = plan.finish(finished, started.elapsed(), fastrand::f64());
                plan.advise(calls.during(self.report_chunk(&report)).await.ok());
            }
            match plan.next(started.elapsed()) {
                Step::Acquire(count) => {
                    let answer = calls.during(self.acquire_chunk(options, count)).await;
                    plan.acquired(answer, started.elapsed(), fastrand::f64())?;
                    has_acquired = true;
                }
                Step::Call(id, indexes) => {
                    let called = Instant::now();
                    let call = handler(indexes.into_iter().map(|index| items[index].clone()).collect());
                    calls.running.push(async move {
                        let result = call.await;
                        Finished { id, result, latency: called.elapsed() }
                    });
                }
                Step::Wait(_) | Step::Overdue if !calls.finished.is_empty() => {}
                Step::Wait(delay) => calls.wait(delay).await,
                Step::Overdue | Step::Done => break,
            }
        }

        drop(calls);
        for report in plan.abandon() {
            // If this fails, the permits expire.
            let _ = self.report_chunk(&report).await;
        }
        Ok(plan.into_results())
    }

    pub(crate) async fn acquire_chunk(
        &self,
        options: &ProcessOptions,
        count: usize,
    ) -> Result<AcquireBatchAnswer, Error> {
        self.send(&options.acquire(count)).await?.answer()
    }

    /// Reports a call and returns the recommended size of the next.
    pub(crate) async fn report_chunk(&self, report: &Report) -> Result<u64, Error> {
        let Report { request, is_isolating } = report;
        let answer = if *is_isolating { self.report_isolating(request).await } else { self.report(request).await };
        answer.map(|answer| answer.batch_size)
    }
}

/// The handler calls that the plan considers in flight, at most [`ProcessOptions::max_concurrency`].
struct Calls<F, O> {
    running: FuturesUnordered<F>,
    finished: VecDeque<O>,
}

impl<O, F: Future<Output = O>> Calls<F, O> {
    /// Polls the calls while awaiting `request`, so that a slow node does not inflate their latencies.
    async fn during<A>(&mut self, request: impl Future<Output = A>) -> A {
        let mut request = pin!(request);
        while !self.running.is_empty() {
            match select(self.running.next(), request.as_mut()).await {
                Either::Left((finished, _)) => self.finished.extend(finished),
                Either::Right((answer, _)) => return answer,
            }
        }
        request.await
    }

    /// Waits until a call finishes or `delay` passes.
    async fn wait(&mut self, delay: Duration) {
        if self.running.is_empty() {
            sleep(delay).await;
        } else if let Ok(finished) = tokio::time::timeout(delay, self.running.next()).await {
            self.finished.extend(finished);
        }
    }
}
