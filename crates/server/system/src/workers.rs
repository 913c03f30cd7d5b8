//! Builds a node's runtime, which uses one worker thread at a time while one is enough.
//!
//! Tokio wakes another worker whenever two tasks are ready. That costs more CPU than a decision, and two half-idle workers
//! send smaller batches to peers than a busy one. So under moderate load, a worker that runs out of tasks *stands by*. It
//! sleeps in the hook that precedes parking, where tokio counts it as searching and therefore wakes no other worker.
//! In return, it watches for the work that such a wake-up would have picked up.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "the simulation has its own runtime")]

mod standby;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Handle, Runtime};

use self::standby::{Observation, Standby, TICK};

/// Builds a multi-threaded runtime with tokio's default number of workers.
///
/// # Errors
/// Fails if the system cannot provide the runtime's I/O driver.
pub fn runtime() -> io::Result<Runtime> {
    with_standby(&mut Builder::new_multi_thread(), Arc::new(Workers::new(process_cpu_time)))
}

fn with_standby(builder: &mut Builder, workers: Arc<Workers>) -> io::Result<Runtime> {
    let (parking, unparking) = (Arc::clone(&workers), workers);
    builder.on_thread_park(move || parking.before_park()).on_thread_unpark(move || unparking.after_unpark());
    builder.enable_all().build()
}

fn process_cpu_time(_elapsed: Duration) -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

struct Workers {
    started: Instant,
    /// Returns the CPU time that the process has used by the given time after `started`.
    cpu_time: fn(Duration) -> Duration,
    /// Workers that are parked or stand by.
    idle: AtomicUsize,
    /// How often a worker has run out of tasks.
    turns: AtomicU64,
    /// Locked by the one worker that stands by.
    standby: Mutex<Standby>,
}

impl Workers {
    fn new(cpu_time: fn(Duration) -> Duration) -> Self {
        let (idle, turns) = (AtomicUsize::new(0), AtomicU64::new(0));
        Self { started: Instant::now(), cpu_time, idle, turns, standby: Mutex::default() }
    }

    fn before_park(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
        let idle = self.idle.fetch_add(1, Ordering::SeqCst) + 1;
        let Some(mut standby) = self.standby.try_lock() else { return };
        let metrics = Handle::current().metrics();

        // Only a running worker is certain to poll for I/O and timers when it parks.
        if idle == metrics.num_workers() {
            return;
        }
        let observe = || Observation {
            now: self.started.elapsed(),
            turns: self.turns.load(Ordering::Relaxed),
            has_unserved_task: self.idle.load(Ordering::SeqCst) == metrics.num_workers()
                && metrics.global_queue_depth() > 0,
        };
        while standby.continues(observe(), self.cpu_time) {
            std::thread::sleep(TICK);
        }
    }

    fn after_unpark(&self) {
        self.idle.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    /// Starts a runtime whose load always counts as moderate.
    fn start(threads: usize) -> (Runtime, Arc<Workers>) {
        let workers = Arc::new(Workers::new(|elapsed| elapsed / 2));
        (with_standby(Builder::new_multi_thread().worker_threads(threads), Arc::clone(&workers)).unwrap(), workers)
    }

    /// Keeps the current task's worker running until another one stands by.
    fn await_standby(workers: &Workers) {
        let started = Instant::now();
        while !workers.standby.is_locked() {
            assert!(started.elapsed() < DEADLINE, "no worker stands by");
            // The second task displaces the first from this worker's private slot, which wakes another worker.
            (0..2).for_each(|_| drop(tokio::spawn(async {})));
            std::thread::sleep(TICK / 4);
        }
    }

    #[test]
    fn tasks_timers_and_wakeups_from_other_threads_proceed_while_the_serving_worker_is_blocked() {
        for threads in [2, 4] {
            let (runtime, workers) = start(threads);
            let (handle, (finished, has_finished)) = (runtime.handle().clone(), mpsc::channel());
            runtime.spawn(async move {
                for _ in 0..20 {
                    await_standby(&workers);
                    let (done, is_done) = mpsc::channel();
                    let task = async move {
                        tokio::time::sleep(TICK).await;
                        done.send(()).unwrap();
                    };
                    std::thread::scope(|scope| drop(scope.spawn(|| drop(handle.spawn(task)))));
                    is_done.recv_timeout(DEADLINE).unwrap();
                }
                finished.send(()).unwrap();
            });
            has_finished.recv_timeout(DEADLINE).unwrap();
        }
    }

    #[test]
    fn a_task_from_another_thread_runs_after_the_serving_worker_has_parked() {
        let (runtime, workers) = start(2);
        for _ in 0..5 {
            let ((done, is_done), workers) = (mpsc::channel(), Arc::clone(&workers));
            runtime.block_on(runtime.spawn(async move { await_standby(&workers) })).unwrap();
            runtime.spawn(async move { done.send(()).unwrap() });
            is_done.recv_timeout(DEADLINE).unwrap();
        }
    }
}
