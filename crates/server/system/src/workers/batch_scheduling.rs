//! Gives a worker the batch scheduling policy while it competes for a core.
//!
//! Under the normal policy, each request wakes the worker, which preempts a client or node on the same core and handles
//! just that request. Under the batch policy, the other process finishes its turn, and the worker finds many requests.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tollgate_thread_policy::{Policy, can_switch};

use super::contention::{Contention, Statistics};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static WORKER: RefCell<Worker> = RefCell::default();
}

#[derive(Default)]
struct Worker {
    contention: Contention,
    /// Whether the worker has given itself the batch policy.
    has_switched: bool,
}

impl Worker {
    fn adapt(&mut self, now: Duration, read: impl FnOnce() -> Option<Statistics>) {
        match (self.contention.update(now, read), self.has_switched) {
            (Some(true), false) => self.has_switched = Policy::Normal.switch_to(Policy::Batch),
            (Some(false), true) => {
                Policy::Batch.switch_to(Policy::Normal);
                self.has_switched = false;
            }
            _ => {}
        }
    }
}

/// Lets the workers of [`super::runtime`] change their scheduling policy. Call it before the process uses much memory.
pub fn enable_batch_scheduling() {
    if statistics().is_none() {
        tracing::info!("batch_scheduling is inactive: cannot read /proc/thread-self/schedstat");
    } else if can_switch() {
        IS_ENABLED.store(true, Ordering::Relaxed);
    } else {
        tracing::info!("batch_scheduling is inactive: a test switch from the normal scheduling policy failed");
    }
}

/// Chooses the policy of the calling worker.
pub(super) fn adapt(now: Duration) {
    if IS_ENABLED.load(Ordering::Relaxed) {
        WORKER.with_borrow_mut(|worker| worker.adapt(now, statistics));
    }
}

/// Undoes the batch policy that a new thread may have inherited from a worker.
pub(super) fn reset_new_thread() {
    if IS_ENABLED.load(Ordering::Relaxed) {
        Policy::Batch.switch_to(Policy::Normal);
    }
}

fn statistics() -> Option<Statistics> {
    Statistics::parse(&std::fs::read_to_string("/proc/thread-self/schedstat").ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the thread has the batch policy after an idle second, a contended one and another idle one.
    fn is_batch_over_time() -> [bool; 3] {
        let mut worker = Worker::default();
        [(1, "0 0 0"), (2, "400000000 400000000 4000"), (3, "400000000 400000000 4000")].map(|(second, text)| {
            worker.adapt(Duration::from_secs(second), || Statistics::parse(text));
            Policy::Batch.is_current()
        })
    }

    #[test]
    fn a_worker_undoes_its_own_switch_but_not_that_of_an_operator() {
        let worker = std::thread::spawn(|| {
            assert_eq!(is_batch_over_time(), [false, true, false]);
            assert!(Policy::Normal.switch_to(Policy::Batch));
            assert_eq!(is_batch_over_time(), [true; 3]);
        });
        worker.join().unwrap();
    }

    #[test]
    fn the_workers_of_the_runtime_measure_their_contention() {
        let runtime = crate::runtime().unwrap();
        IS_ENABLED.store(true, Ordering::Relaxed);
        let measured = async {
            while WORKER.with_borrow(|worker| worker.contention == Contention::default()) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let task = runtime.spawn(async { tokio::time::timeout(Duration::from_secs(30), measured).await });
        assert!(runtime.block_on(task).unwrap().is_ok());
    }

    #[test]
    fn a_blocking_task_does_not_inherit_the_batch_policy() {
        let runtime = crate::runtime().unwrap();
        IS_ENABLED.store(true, Ordering::Relaxed);
        let task = runtime.spawn(async {
            assert!(Policy::Normal.switch_to(Policy::Batch));
            tokio::task::spawn_blocking(|| Policy::Normal.is_current()).await.unwrap()
        });
        assert!(runtime.block_on(task).unwrap());
    }
}
