//! Runs a task for each provider batch of the job groups that this node leads.
//!
//! A task keeps no state that matters. Each of its steps follows from the batch's committed phase and can be repeated,
//! so a new leader continues where the last one stopped, even while that one is still running.

mod collecting;
mod searching;
mod submitting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{
    Applied, CallResult, Change, FoundProviderBatch, Member, ProviderBatchId, ProviderPhase, ProviderStep, WaitCause,
};
use tollgate_node::{Clock, Entropy, Node};

pub(crate) use self::submitting::join;
use crate::batch_api::{BatchApi, BatchStatus};

/// Bounds of the poll interval, which is otherwise a tenth of the time in the current phase.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum numbers of provider batches that a node submits and collects concurrently. They bound its memory.
const CONCURRENT_SUBMISSIONS: usize = 2;
const CONCURRENT_COLLECTIONS: usize = 4;

/// Delay before a failed commit is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A queue shows a problem that has lasted this long, and an alert fires.
const LASTING: Duration = Duration::from_secs(300);

/// A provider batch is abandoned after failing for this long, if it is unwanted or older than [`MAX_AGE_MS`].
const MAX_FAILING: Duration = Duration::from_secs(3_600);

/// Providers end a batch within a day, so a provider batch this old cannot just be slow.
const MAX_AGE_MS: i64 = 3 * 86_400_000;

/// Drives the provider batches of the groups that a node leads.
pub(crate) struct ProviderBatches {
    node: Arc<Node>,
    pub(crate) api: Arc<dyn BatchApi>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// The latest record of each batch. Dropping the sender ends its task after the current step.
    tasks: Mutex<BTreeMap<ProviderBatchId, watch::Sender<FoundProviderBatch>>>,
    submissions: Semaphore,
    collections: Semaphore,
    is_stopping: AtomicBool,
}

/// One provider batch, in one phase.
struct Driver<'a> {
    all: &'a ProviderBatches,
    found: FoundProviderBatch,
    /// When this node first saw the phase.
    since: Instant,
    failing_since: Option<Instant>,
    /// The problem that this node last stored, and whether it was lasting.
    noted: Option<(String, bool)>,
    has_confirmed: bool,
    has_cancelled: bool,
    /// The provider's batches that are known to belong to others.
    foreign: BTreeSet<String>,
}

impl ProviderBatches {
    pub(crate) fn new(
        node: Arc<Node>,
        api: Arc<dyn BatchApi>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let (submissions, collections) =
            (Semaphore::new(CONCURRENT_SUBMISSIONS), Semaphore::new(CONCURRENT_COLLECTIONS));
        Self {
            node,
            api,
            clock,
            entropy,
            tasks: Mutex::default(),
            submissions,
            collections,
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Starts, updates and ends the tasks.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        let (mut listed, mut unread) = (BTreeMap::new(), BTreeSet::new());
        for group in (0..self.node.jobs().groups() as u8).filter(|group| self.node.jobs().leads(*group)) {
            // A deposed leader never catches up.
            match timeout(MIN_POLL_INTERVAL, self.node.jobs().led_provider_batches(group)).await {
                Ok(Some(found)) => listed.extend(found.into_iter().map(|found| (found.id, found))),
                _ => drop(unread.insert(group)),
            }
        }

        let mut tasks = self.tasks.lock();
        listed.retain(|_, _| !self.is_stopping.load(Ordering::Relaxed));
        tasks.retain(|id, task| (listed.contains_key(id) || unread.contains(&id.batch.group())) && !task.is_closed());
        for (id, found) in listed {
            let task = tasks.entry(id).or_insert_with(|| {
                let (sender, receiver) = watch::channel(found.clone());
                tokio::spawn(Arc::clone(self).drive(receiver));
                sender
            });
            task.send_if_modified(|known| {
                let known = std::mem::replace(known, found.clone());
                (known.batch.phase, known.is_unwanted) != (found.batch.phase, found.is_unwanted)
            });
        }
    }

    /// Starts no further submission.
    pub(crate) fn drain(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Ends the tasks, and waits for the submissions in flight. Another node continues the batches.
    pub(crate) async fn stop(&self) {
        self.drain();
        self.tasks.lock().clear();
        drop(self.submissions.acquire_many(CONCURRENT_SUBMISSIONS as u32).await);
    }

    async fn drive(self: Arc<Self>, mut record: watch::Receiver<FoundProviderBatch>) {
        let mut driver = Driver::new(&self, record.borrow().clone());
        while record.has_changed().is_ok() && !self.is_stopping.load(Ordering::Relaxed) {
            let found = record.borrow_and_update().clone();
            if found.batch.phase == driver.found.batch.phase {
                driver.found = found;
            } else {
                driver = Driver::new(&self, found);
            }

            // After a transition, only the new record says what to do.
            let interval = if driver.step().await { MAX_POLL_INTERVAL } else { driver.since.elapsed() / 10 };
            drop(timeout(interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL), record.changed()).await);
        }
    }
}

impl<'a> Driver<'a> {
    fn new(all: &'a ProviderBatches, found: FoundProviderBatch) -> Self {
        Self {
            all,
            found,
            since: Instant::now(),
            failing_since: None,
            noted: None,
            has_confirmed: false,
            has_cancelled: false,
            foreign: BTreeSet::new(),
        }
    }

    /// Takes the step of the current phase. Returns whether the phase is over.
    async fn step(&mut self) -> bool {
        let next = match self.found.batch.phase.clone() {
            ProviderPhase::Sealed => self.submit().await,
            ProviderPhase::Sending(claim) => self.search(claim).await,
            ProviderPhase::Running(id) => self.poll(&id).await,
            ProviderPhase::Returned(rejection) => self.refund(&rejection).await,
            ProviderPhase::Abandoned(reason) => self.write_off(&reason).await,
            ProviderPhase::Filling | ProviderPhase::Finished => Ok(None),
        };
        let next = match next {
            Ok(next) => next,
            Err(problem) => self.fail(problem).await,
        };
        let Some(phase) = next else { return false };
        self.advance(phase).await
    }

    async fn poll(&mut self, id: &str) -> Result<Option<ProviderPhase>, String> {
        let provider = self.all.api.connect(&self.found.batch)?;
        let status = provider.status(id).await?;
        if matches!(status, BatchStatus::Running) && !self.has_confirmed {
            self.has_confirmed = self.change(ProviderStep::Confirm(self.found.id)).await.is_ok();
        }
        match status {
            BatchStatus::Ended => return self.collect(&*provider, id).await,
            BatchStatus::Rejected(rejection) => return Ok(Some(ProviderPhase::Returned(rejection))),
            _ if self.is_old() => return Err(format!("the provider's batch {id} has not ended after three days")),
            BatchStatus::Validating | BatchStatus::Running => self.recover("").await,
        }

        // A provider rejects this for a batch that is already ending.
        if self.found.is_unwanted && !self.has_cancelled && provider.cancel(id).await.is_ok() {
            (self.has_cancelled, self.since) = (true, Instant::now());
        }
        Ok(None)
    }

    fn is_old(&self) -> bool {
        self.all.clock.wall_ms() - self.found.batch.opened_unix_ms > MAX_AGE_MS
    }

    /// Shows a problem in the batch. Gives up on a provider that is permanently gone, so that the batch can end.
    async fn fail(&mut self, problem: String) -> Option<ProviderPhase> {
        if self.failing_since.is_none() {
            tracing::warn!(batch = %self.found.id.batch, tag = %self.found.id, problem, "provider batch is delayed");
        }
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        self.note(&problem, failing >= LASTING).await;
        let is_hopeless = failing >= MAX_FAILING && (self.is_old() || self.found.is_unwanted);
        is_hopeless.then_some(ProviderPhase::Abandoned(problem))
    }

    /// Replaces a problem with a reason to wait, which may be empty.
    async fn recover(&mut self, reason: &str) {
        self.failing_since = None;
        self.note(reason, false).await;
    }

    async fn note(&mut self, problem: &str, is_lasting: bool) {
        let is_stored = match &self.noted {
            Some((noted, was_lasting)) => noted == problem && *was_lasting == is_lasting,
            None => problem.is_empty() && self.found.batch.problem.is_empty(),
        };
        let step = ProviderStep::Note { id: self.found.id, problem: problem.to_owned(), is_lasting };
        if !is_stored && self.change(step).await.is_ok() {
            self.noted = Some((problem.to_owned(), is_lasting));
        }
    }

    /// Returns whether the batch has entered the phase. Retries until that is known.
    async fn advance(&self, phase: ProviderPhase) -> bool {
        let step = ProviderStep::Advance(self.found.id, self.found.batch.phase.clone(), phase);
        loop {
            match self.change(step.clone()).await {
                Ok(applied) => return applied == Applied::Done,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn change(&self, step: ProviderStep) -> Result<Applied, String> {
        let change = Change::ProviderBatch(Box::new(step));
        self.all.node.jobs().change(self.group(), change).await.map_err(|error| error.to_string())
    }

    fn group(&self) -> u8 {
        self.found.id.batch.group()
    }

    /// Reads all members, in the order of their messages.
    async fn members(&self) -> Result<Vec<Member>, String> {
        let mut members: Vec<Member> = Vec::new();
        while members.len() < self.found.batch.messages as usize {
            let query = Query::Members(self.found.id, members.last().map(|member| member.message.index));
            match self.all.node.jobs().query(self.group(), query).await.map_err(|error| error.to_string())? {
                Found::Members(page) if !page.is_empty() => members.extend(page),
                _ => return Err("another node has finished the provider batch".to_owned()),
            }
        }
        Ok(members)
    }

    /// The name of a member at the provider. It fits Anthropic's limit of 64 characters.
    fn custom_id(&self, member: &Member) -> String {
        format!("{}_{}", self.found.id, member.message.index)
    }

    fn member_of<'m>(&self, members: &'m [Member], custom_id: &str) -> Option<&'m Member> {
        let index = custom_id.rsplit_once('_')?.1.parse().ok()?;
        let member = &members[members.binary_search_by_key(&index, |member| member.message.index).ok()?];
        (self.custom_id(member) == custom_id).then_some(member)
    }
}

/// The phase of a provider batch whose messages run again without using an attempt.
fn requeued(wait_ms: i64, reason: &str) -> ProviderPhase {
    ProviderPhase::Returned(Box::new(waiting(wait_ms, reason).into()))
}

fn waiting(wait_ms: i64, reason: &str) -> CallResult {
    CallResult::Waiting { wait_ms, cause: WaitCause::Provider, reason: reason.to_owned() }
}
