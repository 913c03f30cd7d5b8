//! Builds a node's runtime, which uses one worker thread at a time while one is enough.
//!
//! Tokio wakes another worker whenever two tasks are ready. That costs more CPU than a decision, and two half-idle workers
//! send smaller batches to peers than a busy one. So under moderate load, a worker that runs out of tasks *stands by*. It
//! sleeps in the hook that precedes parking, where tokio cannot wake it, and wakes no other worker while it counts this one
//! as searching for tasks.
//! In return, it watches for the work that such a wake-up would have picked up.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "the simulation has its own runtime")]

mod batch_scheduling;
mod contention;
mod standby;

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::io::AsyncReadExt;
use tokio::runtime::{Builder, Handle, Runtime};

pub use self::batch_scheduling::enable_batch_scheduling;
use self::standby::{Observation, Standby, TICK};

/// The workers of the first runtime. A node has only one.
static WORKERS: OnceLock<Arc<Workers>> = OnceLock::new();

/// Builds a multi-threaded runtime with tokio's default number of workers.
///
/// # Errors
/// Fails if the process is out of file descriptors.
pub fn runtime() -> io::Result<Runtime> {
    let cpu_time = |_| clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default();
    let (runtime, workers) = Workers::start(&mut Builder::new_multi_thread(), cpu_time)?;
    WORKERS.get_or_init(|| workers);
    Ok(runtime)
}

/// Makes sure that a worker of [`runtime`] runs. A thread outside the runtime calls this after it has woken a task, which
/// could otherwise wait for the next check of the worker that stands by.
pub fn wake_worker() {
    WORKERS.get().inspect(|workers| workers.wake_if_suppressed());
}

struct Workers {
    started: Instant,
    /// Returns the CPU time that the process has used by the given time after `started`.
    cpu_time: fn(Duration) -> Duration,
    /// The number of workers, once the runtime is built.
    count: AtomicUsize,
    /// Workers that are parked or stand by.
    idle: AtomicUsize,
    /// How often a worker has run out of tasks.
    turns: AtomicU64,
    /// Locked by the one worker that stands by.
    standby: Mutex<Standby>,
    /// A write wakes a task through the I/O driver. Nothing else lets a worker cause its own wake-up before it parks.
    doorbell: UnixStream,
    /// Set from a write to the doorbell until its task runs.
    is_rung: AtomicBool,
    #[cfg(test)]
    ticks: AtomicU64,
    #[cfg(test)]
    on_tick: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Workers {
    fn start(builder: &mut Builder, cpu_time: fn(Duration) -> Duration) -> io::Result<(Runtime, Arc<Self>)> {
        let (doorbell, rung) = UnixStream::pair()?;
        [&doorbell, &rung].into_iter().try_for_each(|socket| socket.set_nonblocking(true))?;
        let workers = Arc::new(Self {
            started: Instant::now(),
            cpu_time,
            count: AtomicUsize::new(usize::MAX),
            idle: AtomicUsize::new(0),
            turns: AtomicU64::new(0),
            standby: Mutex::default(),
            doorbell,
            is_rung: AtomicBool::new(false),
            #[cfg(test)]
            ticks: AtomicU64::new(0),
            #[cfg(test)]
            on_tick: Mutex::default(),
        });

        let (parking, unparking) = (Arc::clone(&workers), Arc::clone(&workers));
        builder.on_thread_park(move || parking.before_park()).on_thread_unpark(move || unparking.after_unpark());
        let runtime = builder.on_thread_start(batch_scheduling::reset_new_thread).enable_all().build()?;
        let mut rung = runtime.block_on(async { tokio::net::UnixStream::from_std(rung) })?;
        workers.count.store(runtime.metrics().num_workers(), Ordering::SeqCst);
        let answering = Arc::clone(&workers);
        runtime.spawn(async move {
            while rung.read(&mut [0; 64]).await.is_ok_and(|read| read > 0) {
                answering.is_rung.store(false, Ordering::SeqCst);
            }
        });
        Ok((runtime, workers))
    }

    fn before_park(&self) {
        batch_scheduling::adapt(self.started.elapsed());
        self.turns.fetch_add(1, Ordering::Relaxed);
        let metrics = Handle::current().metrics();
        let is_last = self.idle.fetch_add(1, Ordering::SeqCst) + 1 == metrics.num_workers();
        let has_queued_task = || metrics.global_queue_depth() > 0;
        let Some(mut standby) = self.standby.try_lock() else {
            // A thread that has queued a task since this worker's last look may still have seen it running.
            fence(Ordering::SeqCst);
            if is_last && has_queued_task() {
                self.ring();
            }
            return;
        };

        // Standby needs a running worker, because only that is certain to poll for I/O and timers when it parks.
        if is_last {
            return standby.note_idle();
        }
        let observe = || {
            let turns = self.turns.load(Ordering::Relaxed);
            let has_waiting_task = has_queued_task() && !self.is_rung.load(Ordering::SeqCst);
            Observation { now: self.started.elapsed(), turns, is_any_running: self.is_any_running(), has_waiting_task }
        };
        let mut has_slept = false;
        while standby.continues(observe(), self.cpu_time) {
            #[cfg(test)]
            {
                self.ticks.fetch_add(1, Ordering::SeqCst);
                let on_tick = self.on_tick.lock().take();
                on_tick.into_iter().for_each(|on_tick| on_tick());
            }
            std::thread::sleep(TICK);
            has_slept = true;
        }

        // Unless tokio counts this worker as searching, it parks without a look at the tasks that a blocked worker has
        // queued meanwhile.
        if has_slept && self.is_any_running() {
            self.ring();
        }
    }

    fn is_any_running(&self) -> bool {
        self.idle.load(Ordering::SeqCst) < self.count.load(Ordering::SeqCst)
    }

    /// Wakes a worker if tokio has not, because one stands by.
    fn wake_if_suppressed(&self) {
        // Pairs with the fence in `before_park`: this thread sees the worker idle, or the worker sees the task.
        fence(Ordering::SeqCst);
        if !self.is_any_running() && self.standby.is_locked() && !self.is_rung.load(Ordering::SeqCst) {
            self.ring();
        }
    }

    fn ring(&self) {
        self.is_rung.store(true, Ordering::SeqCst);
        // If the write fails, the socket is full and a wake-up is pending, or the runtime has stopped.
        drop((&self.doorbell).write(&[0]));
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
        Workers::start(Builder::new_multi_thread().worker_threads(threads), |elapsed| elapsed / 2).unwrap()
    }

    fn ticks(workers: &Workers) -> u64 {
        workers.ticks.load(Ordering::SeqCst)
    }

    /// Returns once another worker has begun to stand by, while the caller's worker runs.
    async fn await_standby(workers: &Workers) {
        let started = Instant::now();
        loop {
            tokio::time::sleep(5 * TICK).await;
            let before = ticks(workers);
            // The second task displaces the first from this worker's private slot, which wakes another worker.
            (0..2).for_each(|_| drop(tokio::spawn(async {})));
            for _ in 0..20 {
                std::thread::sleep(TICK / 10);
                if ticks(workers) > before {
                    return;
                }
            }
            assert!(started.elapsed() < DEADLINE, "no worker stands by");
        }
    }

    /// Blocks the caller until a task from another thread has run and has waited for a timer.
    fn block_on_other_worker(handle: &Handle) {
        let (done, is_done) = mpsc::channel();
        let task = async move {
            tokio::time::sleep(TICK).await;
            done.send(()).unwrap();
        };
        std::thread::scope(|scope| drop(scope.spawn(|| drop(handle.spawn(task)))));
        is_done.recv_timeout(DEADLINE).unwrap();
    }

    #[test]
    fn other_workers_take_over_while_the_serving_worker_is_blocked() {
        for threads in [2, 4] {
            let (runtime, workers) = start(threads);
            let blocking = runtime.spawn(async move {
                for _ in 0..20 {
                    await_standby(&workers).await;
                    block_on_other_worker(&Handle::current());

                    // The one other worker has served that task, so it has noticed the stall.
                    let before = ticks(&workers);
                    block_on_other_worker(&Handle::current());
                    assert!(threads > 2 || ticks(&workers) == before, "it stood by again");
                }
            });
            runtime.block_on(blocking).unwrap();
        }
    }

    #[test]
    fn tasks_and_shutdown_proceed_after_the_serving_worker_has_parked() {
        let (runtime, workers) = start(2);
        let stand_by = || {
            let workers = Arc::clone(&workers);
            runtime.block_on(runtime.spawn(async move { await_standby(&workers).await })).unwrap();
        };
        for _ in 0..5 {
            stand_by();
            block_on_other_worker(runtime.handle());
        }
        stand_by();
        runtime.shutdown_timeout(DEADLINE);
        assert!(!workers.standby.is_locked());
    }

    #[test]
    fn a_task_from_another_thread_need_not_wait_for_the_worker_that_stands_by() {
        let (runtime, workers) = start(2);
        let (entered, has_entered) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();

        // The next tick lasts until the end of the test.
        *workers.on_tick.lock() = Some(Box::new(move || {
            entered.send(()).unwrap();
            released.recv().unwrap_err();
        }));
        let watched = Arc::clone(&workers);
        let waiting = runtime.spawn(async move { await_standby(&watched).await });
        has_entered.recv_timeout(DEADLINE).unwrap();

        // Its timers would hide a lost wake-up.
        waiting.abort();

        for _ in 0..1_000 {
            let (done, is_done) = mpsc::channel();
            runtime.spawn(async move { done.send(()).unwrap() });
            workers.wake_if_suppressed();
            is_done.recv_timeout(DEADLINE).unwrap();
        }
        drop(release);
    }

    #[test]
    fn the_last_running_worker_never_stands_by() {
        let (runtime, workers) = start(1);
        (0..100).for_each(|_| block_on_other_worker(runtime.handle()));
        assert_eq!(ticks(&workers), 0);
    }
}
