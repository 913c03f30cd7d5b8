//! Runs a blocking handler over many items in adaptive batches.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

use super::Api;
use crate::process::plan::{Finished, Plan, Step};
use crate::process::{ChunkResult, ItemError, ProcessOptions};
use crate::{Error, Target};

impl<T: Target> Api<T> {
    /// Blocking form of [`Api::process`](crate::Api::process). Each call of `handler` runs on its own thread. After a
    /// timeout, the calls in flight finish and their results are included.
    ///
    /// # Errors
    /// The errors of the async method, or [`Error::CannotBlock`].
    ///
    /// # Panics
    /// Propagates a panic of the handler after the other calls finish.
    pub fn process<I: Clone + Send, R: Send, E: Send>(
        &self,
        items: &[I],
        handler: impl Fn(Vec<I>) -> ChunkResult<R, E> + Sync,
        options: &ProcessOptions,
    ) -> Result<Vec<Result<R, ItemError<E>>>, Error> {
        let (mut plan, started) = (Plan::new(items.len(), options), Instant::now());

        // The channel holds at most one message for each call in flight.
        let (sender, receiver) = channel();
        let panic = thread::scope(|scope| -> Result<_, Error> {
            // The time to wait for a call, or `None` to use new units before a finished call changes the next chunk.
            let mut delay = None;
            loop {
                while let Some(wait) = delay.replace(Duration::ZERO)
                    && let Ok(finished) = receiver.recv_timeout(wait)
                {
                    let report = match finished {
                        Ok(finished) => plan.finish(finished, started.elapsed(), fastrand::f64()),
                        Err(panic) => return Ok(Some(panic)),
                    };
                    plan.advise(self.driver.wait(self.api.report_chunk(&report)).ok());
                }
                match plan.next(started.elapsed()) {
                    Step::Acquire(count) => {
                        let answer = self.driver.wait(self.api.acquire_chunk(options, count));
                        plan.acquired(answer, started.elapsed(), fastrand::f64())?;
                        delay = None;
                    }
                    Step::Call(id, indexes) => {
                        let chunk: Vec<I> = indexes.into_iter().map(|index| items[index].clone()).collect();
                        let (sender, handler) = (sender.clone(), &handler);
                        scope.spawn(move || {
                            let called = Instant::now();
                            let result = catch_unwind(AssertUnwindSafe(|| handler(chunk)));
                            let _ =
                                sender.send(result.map(|result| Finished { id, result, latency: called.elapsed() }));
                        });
                    }
                    Step::Wait(wait) => delay = Some(wait),
                    Step::Overdue => delay = Some(Duration::MAX),
                    Step::Done => return Ok(None),
                }
            }
        })?;

        for report in plan.abandon() {
            // If this fails, the permits expire.
            let _ = self.driver.wait(self.api.report_chunk(&report));
        }
        if let Some(panic) = panic {
            resume_unwind(panic);
        }
        Ok(plan.into_results())
    }
}
