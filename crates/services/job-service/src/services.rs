//! Connects the workers to the LLM proxy, webhook delivery and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tollgate_job_workers::{BatchApi, Called, News, ObservedQueue, Outside, Task, WorkerPool};
use tollgate_jobs::{AttemptOutcome, Closed, QueueName};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::{Clock, Entropy};
use tollgate_notify::BatchNotifier;
use tollgate_telemetry::{JobEvent, JobLoad};

use crate::calls::MessageCalls;
use crate::news;
use crate::provider_batches::ProxyBatchApi;

/// Starts a node's workers. They make up to `max_in_flight` concurrent calls through `proxy`, and send completion
/// webhooks through `notifier`.
pub fn start_workers(
    proxy: &Arc<LlmProxy>,
    clock: &Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    notifier: BatchNotifier,
    max_in_flight: u32,
) -> Arc<WorkerPool> {
    let (proxy, clock) = (Arc::clone(proxy), Arc::clone(clock));
    let node = Arc::clone(proxy.api_service().node());
    let calls =
        MessageCalls { proxy, clock: Arc::clone(&clock), entropy: Arc::clone(&entropy), long_wait: Semaphore::new(1) };
    WorkerPool::start(node, Arc::new(Services { calls: Arc::new(calls), notifier }), clock, entropy, max_in_flight)
}

struct Services {
    calls: Arc<MessageCalls>,
    notifier: BatchNotifier,
}

impl Outside for Services {
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Called> {
        self.calls.make(task).boxed()
    }

    fn tell<'a>(&'a self, news: &'a News) -> BoxFuture<'a, AttemptOutcome> {
        let (api_service, now_ms) = (self.calls.proxy.api_service(), self.calls.clock.wall_ms());
        news::tell(api_service, &self.notifier, news, now_ms).boxed()
    }

    fn batch_api(&self) -> Option<Arc<dyn BatchApi>> {
        Some(Arc::new(ProxyBatchApi(Arc::clone(&self.calls))))
    }

    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>) {
        let load = |ObservedQueue { queue, load, is_ready, workers }: &ObservedQueue| JobLoad {
            waiting: load.waiting,
            running: load.leased,
            failed: load.dead,
            workers: u64::from(*workers),
            is_ready: *is_ready,
            has_trouble: queue.trouble.is_some(),
        };
        let loads = queues.iter().map(|(name, queue)| (name.to_string(), load(queue))).collect();
        let api_service = self.calls.proxy.api_service();
        api_service.telemetry().job_queues(&loads);
        for (queue, closed) in api_service.node().take_ended_batches() {
            let event = match closed {
                None => JobEvent::BatchCompleted,
                Some(Closed::Cancelled) => JobEvent::BatchCancelled,
                Some(Closed::Expired) => JobEvent::BatchExpired,
            };
            api_service.telemetry().job_event(queue.as_str(), event);
        }
    }
}
