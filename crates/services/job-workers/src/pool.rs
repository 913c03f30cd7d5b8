//! Starts and stops a node's workers to match each queue's settings, and sends their heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{Change, Queue, QueueLoad, QueueName, WorkerBeat, WorkerId, Workers};
use tollgate_node::{Clock, Entropy, Node, NodeId};

use crate::backend::{ObservedQueue, WorkerBackend};
use crate::calls_in_flight::CallsInFlight;
use crate::paused_queues::PausedQueues;
use crate::payloads::PayloadMemory;
use crate::provider_batches::ProviderBatches;
use crate::reporter;
use crate::webhook_dispatcher::WebhookDispatcher;
use crate::worker::{Worker, WorkerContext};
use crate::worker_log::WorkerLog;

/// Interval at which the workers are reconciled with the queue settings.
const LOOK: Duration = Duration::from_secs(1);

/// Interval at which the node checks for stale registrations of its workers.
const CHECK: Duration = Duration::from_secs(5);

/// The heartbeat interval. Several heartbeats fit in one lease.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// The heartbeat interval while log lines are pending.
const HEARTBEAT_WITH_LOG_LINES: Duration = Duration::from_secs(3);

/// Maximum heartbeats per log entry, each with up to twenty log lines.
const BEATS_AT_ONCE: usize = 25;

/// Timeout for stopping all workers.
const STOP_DEADLINE: Duration = Duration::from_secs(7);

/// The workers of a node.
pub struct WorkerPool {
    context: Arc<WorkerContext>,
    entropy: Arc<dyn Entropy>,
    crew: Mutex<Crew>,
    webhook_dispatcher: Arc<WebhookDispatcher>,
    /// The node's call slots, shared by all queues.
    places: Arc<Semaphore>,
    max_in_flight: u32,
    /// Cluster-wide worker counts by queue, as last reported by the job groups.
    alive: Mutex<BTreeMap<QueueName, u32>>,
}

/// This node's running workers.
#[derive(Default)]
struct Crew {
    /// Workers that are leasing messages, by queue and worker number.
    working: BTreeMap<(QueueName, u32), Running>,
    /// Draining workers. Their numbers are free for replacements.
    leaving: Vec<(QueueName, Running)>,
    /// The in-flight calls of each queue that has workers.
    calls: BTreeMap<QueueName, Arc<CallsInFlight>>,
}

/// A handle to a running worker.
struct Running {
    id: WorkerId,
    group: u8,
    is_leaving: Arc<AtomicBool>,
    stop: watch::Sender<bool>,
    log: Arc<WorkerLog>,
    task: JoinHandle<()>,
}

impl Crew {
    fn all(&self) -> impl Iterator<Item = (&QueueName, &Running)> {
        let working = self.working.iter().map(|((queue, _), running)| (queue, running));
        working.chain(self.leaving.iter().map(|(queue, running)| (queue, running)))
    }

    /// Frees the numbers of draining and finished workers.
    fn tidy(&mut self) {
        let leaving = self.working.extract_if(.., |_, running| running.is_leaving.load(Ordering::Relaxed));
        self.leaving.extend(leaving.map(|((queue, _), running)| (queue, running)));
        self.leaving.retain(|(_, running)| !running.task.is_finished());
        // A worker that panicked never set `is_leaving`.
        self.working.retain(|_, running| !running.task.is_finished());
        self.calls.retain(|_, calls| Arc::strong_count(calls) > 1);
    }
}

impl WorkerPool {
    /// Starts workers for all current and future queues, with up to `max_in_flight` concurrent calls.
    pub fn start(
        node: Arc<Node>,
        backend: Arc<dyn WorkerBackend>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        max_in_flight: u32,
    ) -> Arc<Self> {
        let webhook_dispatcher = Arc::new(WebhookDispatcher::new(Arc::clone(&node), Arc::clone(&backend)));
        let reporters = (0..node.jobs().groups()).map(|group| reporter::start(Arc::clone(&node), group as u8));
        let reporters = reporters.collect();
        let places = Arc::new(Semaphore::new(max_in_flight as usize));
        let (is_draining, stopping) = (AtomicBool::new(false), watch::Sender::new(false));
        let memory = PayloadMemory::new();
        let drive = |api| ProviderBatches::new(Arc::clone(&node), api, Arc::clone(&clock), Arc::clone(&entropy));
        let provider_batches = backend.batch_api().map(drive).map(Arc::new);
        let context = Arc::new(WorkerContext {
            node,
            backend,
            clock,
            memory,
            provider_batches,
            reporters,
            is_draining,
            stopping,
        });
        let pool = Arc::new(Self {
            context,
            entropy,
            crew: Mutex::default(),
            webhook_dispatcher,
            places,
            max_in_flight,
            alive: Mutex::default(),
        });
        if pool.context.node.jobs().groups() > 0 {
            tokio::spawn(Arc::clone(&pool).look_after());
            tokio::spawn(Arc::clone(&pool).keep_alive());
        }
        pool
    }

    /// Releases messages held by this node's former workers, after a crash or a late lease request. Returns whether the
    /// group responded.
    async fn end_former_workers(&self, group: u8) -> bool {
        let node = &self.context.node;
        let Ok(Found::Workers(workers)) = node.jobs().query(group, Query::Workers).await else { return false };
        self.count_alive(group, workers.iter().map(|(_, lease, _)| &lease.queue));
        let present: BTreeSet<WorkerId> = self.crew.lock().all().map(|(_, running)| running.id).collect();
        // During shutdown, workers are missing from `present` but may still finish their calls.
        if *self.context.stopping.borrow() {
            return true;
        }
        let is_former = |worker: &WorkerId| worker.node == node.number() && !present.contains(worker);
        for worker in workers.into_iter().map(|(worker, ..)| worker).filter(is_former) {
            if node.jobs().change(group, Change::EndWorker(worker)).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Updates a group's worker counts. `queues` yields the queue of each worker.
    fn count_alive<'a>(&self, group: u8, queues: impl Iterator<Item = &'a QueueName>) {
        let mut alive = self.alive.lock();
        alive.retain(|queue, _| self.context.node.jobs().group_of(queue) != Ok(group));
        queues.for_each(|queue| *alive.entry(queue.clone()).or_default() += 1);
    }

    async fn look_after(self: Arc<Self>) {
        let mut paused_queues = PausedQueues::default();
        let mut checked: BTreeMap<u8, Instant> = BTreeMap::new();
        let mut stopping = self.context.stopping.subscribe();
        while !*stopping.borrow_and_update() {
            let mut observed = BTreeMap::new();
            for group in 0..self.context.node.jobs().groups() as u8 {
                let is_due = checked.get(&group).is_none_or(|checked| checked.elapsed() >= CHECK);
                if is_due && self.end_former_workers(group).await {
                    checked.insert(group, Instant::now());
                }
                let Some(queues) = self.queues(group).await else { continue };
                self.adjust(group, &queues);
                paused_queues.observe(&self.context.node, group, &queues).await;
                if self.context.node.jobs().leads(group) {
                    let Ok(Found::ReadyQueues(ready)) = self.context.node.jobs().query(group, Query::ReadyQueues).await
                    else {
                        continue;
                    };
                    let alive = self.alive.lock();
                    observed.extend(queues.into_iter().map(|(name, (queue, load))| {
                        let workers = alive.get(&name).copied().unwrap_or_default();
                        let is_ready = ready.contains(&name);
                        (name, ObservedQueue { queue, load, is_ready, workers })
                    }));
                }
            }
            paused_queues.report(&self.context.node);
            self.context.backend.observe(&observed);
            self.webhook_dispatcher.deliver_due().await;
            if let Some(batches) = &self.context.provider_batches {
                batches.refresh().await;
            }
            tokio::select! {
                () = sleep(LOOK) => {}
                _ = stopping.changed() => {}
            }
        }
    }

    /// Lists a group's queues, or returns `None` if the group is unavailable.
    async fn queues(&self, group: u8) -> Option<BTreeMap<QueueName, (Queue, QueueLoad)>> {
        let mut queues = BTreeMap::new();
        loop {
            let after = queues.last_key_value().map(|(name, _): (&QueueName, _)| name.clone());
            match self.context.node.jobs().query(group, Query::Queues(after)).await {
                Ok(Found::Queues(page)) if page.is_empty() => return Some(queues),
                Ok(Found::Queues(page)) => {
                    queues.extend(page.into_iter().map(|(name, queue, load)| (name, (queue, load))));
                }
                _ => return None,
            }
        }
    }

    /// Starts missing workers and stops surplus ones.
    fn adjust(&self, group: u8, queues: &BTreeMap<QueueName, (Queue, QueueLoad)>) {
        let (me, alive) = (self.context.node.number(), self.context.node.alive_nodes());
        let mut crew = self.crew.lock();
        // Shutdown has already signalled the existing workers.
        if self.context.is_draining.load(Ordering::Relaxed) || *self.context.stopping.borrow() {
            return;
        }
        crew.tidy();
        let Crew { working: workers, calls, .. } = &mut *crew;
        for ((queue, number), running) in workers.iter().filter(|(_, running)| running.group == group) {
            let wanted = queues.get(queue).map_or(0, |(queue, _)| share(queue.settings.workers, me, &alive));
            if *number >= wanted {
                running.stop.send_replace(true);
            }
        }
        for (queue, (Queue { settings, .. }, _)) in queues {
            for number in 0..share(settings.workers, me, &alive) {
                workers.entry((queue.clone(), number)).or_insert_with(|| {
                    let new = || Arc::new(CallsInFlight::new(Arc::clone(&self.places), self.max_in_flight));
                    self.start_worker(group, queue, Arc::clone(calls.entry(queue.clone()).or_insert_with(new)))
                });
            }
        }
    }

    fn start_worker(&self, group: u8, queue: &QueueName, calls: Arc<CallsInFlight>) -> Running {
        let id = WorkerId { node: self.context.node.number(), random: self.entropy.bits() as u64 };
        let (stop, stopping) = watch::channel(false);
        let (log, is_leaving) = (Arc::<WorkerLog>::default(), Arc::<AtomicBool>::default());
        let worker = Worker {
            context: Arc::clone(&self.context),
            id,
            queue: queue.clone(),
            group,
            stopping,
            log: Arc::clone(&log),
            calls,
            requests: 0,
            is_leaving: Arc::clone(&is_leaving),
        };
        Running { id, group, is_leaving, stop, log, task: tokio::spawn(worker.run()) }
    }

    /// Returns whether any worker has pending log lines.
    fn has_new_lines(&self) -> bool {
        self.crew.lock().all().any(|(_, running)| running.log.has_new_lines())
    }

    /// Builds the heartbeats of the running workers, by job group.
    fn alive_workers(&self) -> BTreeMap<u8, Vec<WorkerBeat>> {
        let unix_ms = self.context.clock.wall_ms();
        let mut by_group: BTreeMap<u8, Vec<WorkerBeat>> = BTreeMap::new();
        for (queue, running) in self.crew.lock().all().filter(|(_, running)| !running.task.is_finished()) {
            let beat = WorkerBeat { worker: running.id, queue: queue.clone(), log: running.log.take(unix_ms) };
            by_group.entry(running.group).or_default().push(beat);
        }
        by_group
    }

    /// Sends heartbeats to all groups concurrently until the node stops.
    async fn keep_alive(self: Arc<Self>) {
        let mut heard = Instant::now();
        while !*self.context.stopping.borrow() {
            sleep(LOOK).await;
            if heard.elapsed() >= if self.has_new_lines() { HEARTBEAT_WITH_LOG_LINES } else { HEARTBEAT } {
                heard = Instant::now();
                join_all(self.alive_workers().into_iter().map(|(group, beats)| self.beat(group, beats))).await;
            }
        }
    }

    async fn beat(&self, group: u8, beats: Vec<WorkerBeat>) {
        for beats in beats.chunks(BEATS_AT_ONCE) {
            if let Err(error) = self.context.node.jobs().change(group, Change::Heartbeat(beats.to_vec())).await {
                tracing::debug!(group, %error, "failed to send worker heartbeats");
            }
        }
    }

    /// Stops leasing messages. Calls in flight continue, and heartbeats keep their leases until [`WorkerPool::stop`].
    pub fn drain(&self) {
        self.context.is_draining.store(true, Ordering::Relaxed);
        self.context.provider_batches.iter().for_each(|batches| batches.drain());
        for running in self.crew.lock().working.values() {
            running.stop.send_replace(true);
        }
    }

    /// Stops the workers within seven seconds, and commits their results. Unfinished messages go to other nodes.
    pub async fn stop(&self) {
        self.context.stopping.send_replace(true);
        let Crew { working, leaving, .. } = std::mem::take(&mut *self.crew.lock());
        for running in working.values() {
            running.stop.send_replace(true);
        }
        let ended = async {
            if let Some(batches) = &self.context.provider_batches {
                batches.stop().await;
            }
            for running in working.into_values().chain(leaving.into_iter().map(|(_, running)| running)) {
                drop(running.task.await);
            }
        };
        if timeout(STOP_DEADLINE, ended).await.is_err() {
            tracing::warn!("timed out stopping workers; their messages will be reassigned");
        }
    }
}

/// This node's share of a queue's workers, given the live nodes.
fn share(workers: Workers, me: NodeId, alive: &BTreeSet<NodeId>) -> u32 {
    match workers {
        Workers::PerNode(count) => count,
        Workers::InCluster(total) => {
            let nodes = alive.len().max(1) as u32;
            let place = alive.range(..me).count() as u32;
            total / nodes + u32::from(place < total % nodes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_of_the_cluster_are_spread_over_the_nodes_that_are_alive() {
        for (workers, alive, expected) in [
            (Workers::PerNode(2), [1, 2, 3].as_slice(), [2, 2, 2].as_slice()),
            (Workers::InCluster(4), &[1, 2, 3], &[2, 1, 1]),
            (Workers::InCluster(1), &[2, 3], &[1, 0]),
            (Workers::InCluster(0), &[1], &[0]),
        ] {
            let nodes: BTreeSet<NodeId> = alive.iter().copied().collect();
            let shares: Vec<u32> = alive.iter().map(|node| share(workers, *node, &nodes)).collect();
            assert_eq!(shares, expected, "{workers:?} on {alive:?}");
        }
    }
}
