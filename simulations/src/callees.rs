//! Simulates the servers that batch workers call. Providers can be slow, reject calls, fail and impose rate limits.
//! Webhook receivers can lose their responses. Both outlive every node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;
use tollgate_job_workers::{BatchApi, Called, CompletionEvent, ObservedQueue, Task, WorkerBackend};
use tollgate_jobs::{AttemptOutcome, BatchId, CallResult, CallSummary, MessageId, QueueName, WaitCause};
use tollgate_node::Node;

use crate::batch_provider::BatchServer;
use crate::interposer;
use crate::kernel::{MS_NS, Ms};
use crate::random::Random;

/// The provider's name.
const PROVIDER: &str = "example";

/// A call to a provider.
#[derive(Clone, Debug)]
pub(crate) struct ProviderCall {
    pub(crate) message: MessageId,
    /// Its queue, its tenant and its key, if it has one.
    pub(crate) key: Option<(QueueName, String, String)>,
    pub(crate) attempt: u32,
    pub(crate) began: Ms,
    /// Time of the answer; `None` if the caller had gone.
    pub(crate) answered: Option<Ms>,
}

/// All providers and receivers.
pub(crate) struct Callees(Mutex<State>);

struct State {
    random: Random,
    are_well: bool,
    /// Until then limits have no room for anything.
    limited_until: Ms,
    calls: Vec<ProviderCall>,
    /// Webhooks that arrived, by batch and number of its ending.
    webhooks: BTreeMap<(BatchId, u32), u32>,
    /// Most open messages that a queue was seen to have.
    most_open: u64,
    /// If set, every queue uses it.
    batch_provider: Option<Arc<BatchServer>>,
}

/// The callees as a node with a batch API reaches them.
struct WithBatchApi(Arc<Callees>, Arc<dyn BatchApi>);

/// Outcome of a call.
enum Fate {
    /// A limit, or sometimes the account, rejects calls for this many milliseconds.
    Limited(i64),
    /// It is answered after this time.
    Answered(Ms),
    /// It fails after this time. Worth another attempt after so many milliseconds, or not.
    Failed(Ms, Option<i64>),
}

impl Callees {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        let (random, calls, webhooks) = (Random::new(seed, "callees"), Vec::new(), BTreeMap::new());
        let state =
            State { random, are_well: false, limited_until: 0, calls, webhooks, most_open: 0, batch_provider: None };
        Arc::new(Self(Mutex::new(state)))
    }

    /// Gives the nodes that start from now on a batch API.
    pub(crate) fn set_batch_provider(&self, server: Arc<BatchServer>) {
        self.0.lock().batch_provider = Some(server);
    }

    /// Returns what a node's workers call.
    pub(crate) fn reached_from(self: &Arc<Self>, node: &Arc<Node>) -> Arc<dyn WorkerBackend> {
        match &self.0.lock().batch_provider {
            Some(server) => Arc::new(WithBatchApi(Arc::clone(self), server.reached_from(node))),
            None => Arc::clone(self) as _,
        }
    }

    /// From here on all are well.
    pub(crate) fn heal(&self) {
        self.0.lock().are_well = true;
    }

    /// Calls, in their order.
    pub(crate) fn calls(&self) -> Vec<ProviderCall> {
        self.0.lock().calls.clone()
    }

    /// Number of times that the webhook of each ending of a batch arrived.
    pub(crate) fn webhooks(&self) -> BTreeMap<(BatchId, u32), u32> {
        self.0.lock().webhooks.clone()
    }

    /// Most open messages that a queue was seen to have.
    pub(crate) fn most_open(&self) -> u64 {
        self.0.lock().most_open
    }

    async fn take_call(&self, task: &Task) -> CallResult {
        let fate = self.0.lock().draw();
        let (answers_after, retry) = match fate {
            Fate::Limited(wait_ms) => {
                let cause = if wait_ms % 8 == 0 { WaitCause::Account } else { WaitCause::Limit };
                return CallResult::Waiting { wait_ms, cause, reason: "rejected".to_owned() };
            }
            Fate::Answered(after) => (after, None),
            Fate::Failed(after, retry) => (after, Some(retry)),
        };
        let key = Some(&task.message.message.key).filter(|key| !key.is_empty());
        let call = ProviderCall {
            message: task.message.id,
            key: key.map(|key| (task.queue.clone(), task.message.tenant.clone(), key.clone())),
            attempt: task.attempt,
            began: now(),
            answered: None,
        };
        let number = {
            let calls = &mut self.0.lock().calls;
            calls.push(call);
            calls.len() - 1
        };
        sleep(Duration::from_millis(answers_after)).await;
        self.0.lock().calls[number].answered = Some(now());

        let summary = CallSummary { provider: PROVIDER.to_owned(), ..CallSummary::default() };
        // The answer names the call, so that it is seen which one counts.
        let answer = Bytes::from(number.to_string());
        match retry {
            None => CallResult::Succeeded(summary, answer),
            Some(retry_in_ms) => {
                let call = CallSummary { class: "provider".to_owned(), ..summary };
                CallResult::Failed { call, answer, retry_in_ms }
            }
        }
    }

    async fn receive_webhook(&self, completion: &CompletionEvent) -> AttemptOutcome {
        let (arrives, is_heard) = {
            let State { random, are_well, .. } = &mut *self.0.lock();
            (*are_well || random.happens(800_000), *are_well || random.happens(800_000))
        };
        sleep(Duration::from_millis(10)).await;
        if arrives {
            *self.0.lock().webhooks.entry((completion.batch.submitted.id, completion.ending)).or_default() += 1;
        }
        if arrives && is_heard { AttemptOutcome::Delivered } else { AttemptOutcome::Failed("no answer".to_owned()) }
    }
}

impl State {
    fn draw(&mut self) -> Fate {
        let random = &mut self.random;
        let soon = random.within(1..=40);
        if self.are_well {
            return Fate::Answered(soon);
        }
        if random.happens(10_000) {
            self.limited_until = now() + random.within(200..=2_000);
        }
        if now() < self.limited_until {
            return Fate::Limited(random.within(10..=100) as i64);
        }
        match random.within(0..=99) {
            0..15 => Fate::Limited(random.within(10..=400) as i64),
            15..25 => Fate::Failed(soon, Some(random.within(0..=400) as i64)),
            25..30 => Fate::Failed(soon, None),
            30..40 => Fate::Answered(random.within(200..=4_000)),
            _ => Fate::Answered(soon),
        }
    }
}

impl WorkerBackend for Callees {
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Called> {
        // Some reports wait for others, as they do behind a provider's limit.
        let limit_wait = Duration::from_millis(if task.lease.is_multiple_of(4) { 100 } else { 0 });
        self.take_call(task).map(move |result| Called { limit_wait, ..result.into() }).boxed()
    }

    fn send_webhook<'a>(&'a self, completion: &'a CompletionEvent) -> BoxFuture<'a, AttemptOutcome> {
        self.receive_webhook(completion).boxed()
    }

    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>) {
        let most = queues.values().map(|queue| queue.load.waiting + queue.load.leased).max().unwrap_or_default();
        let state = &mut *self.0.lock();
        state.most_open = state.most_open.max(most);
    }
}

impl WorkerBackend for WithBatchApi {
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Called> {
        self.0.call(task)
    }

    fn send_webhook<'a>(&'a self, completion: &'a CompletionEvent) -> BoxFuture<'a, AttemptOutcome> {
        self.0.send_webhook(completion)
    }

    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>) {
        self.0.observe(queues);
    }

    fn batch_api(&self) -> Option<Arc<dyn BatchApi>> {
        Some(Arc::clone(&self.1))
    }
}

/// True time.
pub(crate) fn now() -> Ms {
    (interposer::clock_ns() / MS_NS) as Ms
}
