//! The background thread of blocking clients.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::coop;

use crate::Error;
use crate::direct::allow_blocking;

/// A runtime on a dedicated thread that drives connections and timers. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Driver {
    runtime: Handle,
    /// The process that the thread runs in.
    process: u32,
    /// Ends the thread when it is dropped.
    _stop: oneshot::Sender<()>,
}

impl Driver {
    /// # Errors
    /// [`Error::Setup`].
    pub(super) fn start() -> Result<Self, Error> {
        let failed = |error: io::Error| Error::Setup { problem: error.to_string() };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let serve = move || {
            let _ = runtime.block_on(stopped);
            // Do not wait for DNS lookups that are still in flight.
            runtime.shutdown_background();
        };
        thread::Builder::new().name("tollgate-client".to_owned()).spawn(serve).map_err(failed)?;
        Ok(Self { runtime: handle, process: std::process::id(), _stop: stop })
    }

    /// Runs `call` to completion on the current thread.
    ///
    /// # Errors
    /// The call's error, or [`Error::CannotBlock`].
    pub(super) fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.process != std::process::id() {
            return Err(Error::CannotBlock { problem: "the process was forked; create the client after the fork" });
        }
        if is_in_task() {
            let problem = "called from a tokio task; use the async client or tokio::task::spawn_blocking";
            return Err(Error::CannotBlock { problem });
        }

        // Register the call's sockets and timers with the background runtime.
        let _entered = self.runtime.enter();
        block_on(allow_blocking(call))
    }
}

/// True if the current thread is polling a tokio task, which must not block.
///
/// Only tasks have a cooperative scheduling budget. `spawn_blocking` threads have none, although they also belong to a
/// runtime.
fn is_in_task() -> bool {
    let mut context = Context::from_waker(Waker::noop());
    // Dropping this guard restores the budget.
    let first = coop::poll_proceed(&mut context);
    let mut is_spent = || coop::poll_proceed(&mut context).map(|unit| unit.made_progress()).is_pending();
    first.is_pending() || (0..=u8::MAX).any(|_| is_spent())
}

/// Polls a future to completion on this thread. Unlike `Handle::block_on`, it does not panic inside a runtime.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::time::Duration;

    use super::*;

    fn driver() -> Driver {
        Driver::start().expect("a thread can be started")
    }

    #[test]
    fn the_thread_ends_when_the_driver_is_dropped() {
        let driver = driver();
        let (alive, ended) = channel::<()>();
        driver.runtime.spawn(async move {
            let _alive = alive;
            std::future::pending::<()>().await;
        });
        assert_eq!(ended.recv_timeout(Duration::from_millis(50)), Err(RecvTimeoutError::Timeout));
        drop(driver);
        assert_eq!(ended.recv_timeout(Duration::from_secs(10)), Err(RecvTimeoutError::Disconnected));
    }

    #[test]
    fn a_forked_process_is_told_to_create_another_client() {
        let parent = Driver { process: 0, ..driver() };
        let problem = parent.wait(async { Ok(()) }).expect_err("the thread runs in another process").to_string();
        assert!(problem.contains("after the fork"), "{problem}");
    }

    #[test]
    fn tasks_are_told_from_threads_that_may_block() {
        assert!(!is_in_task(), "a plain thread");
        let runtimes = [Builder::new_current_thread(), Builder::new_multi_thread()];
        for mut runtime in runtimes {
            let runtime = runtime.enable_all().build().expect("a runtime");
            let _entered = runtime.enter();
            assert!(!is_in_task(), "a thread that only knows of a runtime");
            runtime.block_on(async {
                assert!(is_in_task(), "the main task");
                assert!(is_in_task(), "asked again");
                assert!(coop::has_budget_remaining(), "the task keeps its budget");
                assert!(tokio::spawn(async { is_in_task() }).await.expect("it ends"), "a spawned task");
                let blocking = runtime.handle().spawn_blocking(is_in_task);
                assert!(!blocking.await.expect("it ends"), "a thread for blocking calls");
            });
        }
    }
}
