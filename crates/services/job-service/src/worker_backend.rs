//! Connects the workers to the LLM proxy, webhook delivery and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tollgate_job_workers::{BatchApi, Called, CompletionEvent, ObservedQueue, Task, WorkerBackend, WorkerPool};
use tollgate_jobs::{AttemptOutcome, Closed, QueueName};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::{Clock, Entropy};
use tollgate_notify::BatchNotifier;
use tollgate_telemetry::{JobEvent, JobLoad};

use crate::calls::MessageCalls;
use crate::lost_attempts::OpenAttempts;
use crate::provider_batches::ProxyBatchApi;
use crate::webhooks;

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
    let open_attempts = OpenAttempts::start(&proxy, entropy.bits());
    let calls = MessageCalls {
        proxy,
        open_attempts,
        clock: Arc::clone(&clock),
        entropy: Arc::clone(&entropy),
        long_wait: Semaphore::new(1),
    };
    WorkerPool::start(node, Arc::new(ProxyBackend { calls: Arc::new(calls), notifier }), clock, entropy, max_in_flight)
}

struct ProxyBackend {
    calls: Arc<MessageCalls>,
    notifier: BatchNotifier,
}

impl WorkerBackend for ProxyBackend {
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Called> {
        self.calls.make(task).boxed()
    }

    fn send_webhook<'a>(&'a self, completion: &'a CompletionEvent) -> BoxFuture<'a, AttemptOutcome> {
        let (api_service, now_ms) = (self.calls.proxy.api_service(), self.calls.clock.wall_ms());
        webhooks::send_webhook(api_service, &self.notifier, completion, now_ms).boxed()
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
        for (queue, closed) in api_service.node().jobs().take_ended_batches() {
            let event = match closed {
                None => JobEvent::BatchCompleted,
                Some(Closed::Cancelled) => JobEvent::BatchCancelled,
                Some(Closed::Expired) => JobEvent::BatchExpired,
            };
            api_service.telemetry().job_event(queue.as_str(), event);
        }
    }
}
