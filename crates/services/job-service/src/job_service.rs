//! The queue and worker operations behind the HTTP API.

mod batches;
mod failures;
pub(crate) mod files;
mod submitting;

use std::path::Path;
use std::sync::Arc;

use tollgate_api::{
    FieldError, QueueAnswer, QueueChange, RedriveRequest, WorkerAnswer, WorkerList, WorkerLog, WorkerLogLine,
};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_job_workers::slow_queue_share;
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{
    Applied, Change, LogLine, Queue, QueueLoad, QueueName, QueuePhase, QueueSettings, Redrive, Refusal, Selection,
    WorkerId,
};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::Node;
use tollgate_notify::BatchNotifier;

use self::batches::{batch_id, message_id};
pub use self::submitting::Submitted;
use crate::error::JobRequestError;
use crate::quote::destination_of;
use crate::webhooks::cluster_secret;
use crate::{documents, queue_settings};

/// Maximum number of items in a list.
const MAX_LISTED: usize = 1_000;

/// The batch service's entry point. Validates requests and routes them to the job groups.
#[derive(Clone)]
pub struct JobService {
    proxy: Arc<LlmProxy>,
    api_service: Arc<ApiService>,
    notifier: BatchNotifier,
    /// The directory that buffers uploads too large for memory.
    folder: Arc<Path>,
    /// The most concurrent calls of this node's workers.
    max_in_flight: u32,
    /// The caller's permissions. Other tenants' batches are invisible.
    permissions: Permissions,
}

impl JobService {
    /// Creates the entry point for a node. `notifier` validates webhook URLs, and `folder` buffers uploads that are too
    /// large for memory.
    pub fn new(proxy: Arc<LlmProxy>, notifier: BatchNotifier, folder: &Path, max_in_flight: u32) -> Self {
        let api_service = Arc::clone(proxy.api_service());
        Self { proxy, api_service, notifier, folder: folder.into(), max_in_flight, permissions: Permissions::default() }
    }

    /// The folder for uploads that are too large for memory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns a handle that acts with the given permissions.
    #[must_use]
    pub fn open_for(&self, permissions: Permissions) -> Self {
        Self { permissions, ..self.clone() }
    }

    fn node(&self) -> &Arc<Node> {
        self.api_service.node()
    }

    /// The cluster's default webhook signing secret.
    pub fn webhook_secret(&self) -> String {
        cluster_secret(self.node()).expose()
    }

    async fn change(&self, group: u8, change: Change) -> Result<Applied, JobRequestError> {
        let changed = self.node().jobs().change(group, change).await;
        match changed.map_err(|error| JobRequestError::of_change(self.node(), error))? {
            Applied::Refused(refusal) => Err(refusal.into()),
            applied => Ok(applied),
        }
    }

    async fn find_queue(&self, name: &QueueName) -> Result<(Queue, QueueLoad), JobRequestError> {
        let found = self.node().jobs().query(self.node().jobs().group_of(name)?, Query::Queue(name.clone())).await?;
        let Found::Queues(queues) = found else { return Err(Refusal::UnknownQueue.into()) };
        let (_, queue, load) = queues.into_iter().next().ok_or(Refusal::UnknownQueue)?;
        Ok((queue, load))
    }

    /// Checks that a queue exists.
    ///
    /// # Errors
    /// Fails if it does not.
    pub async fn check_queue(&self, name: &str) -> Result<(), JobRequestError> {
        self.find_queue(&queue_name(name)?).await.map(drop)
    }

    /// Creates a queue.
    ///
    /// # Errors
    /// Fails if the settings are invalid or the name is taken.
    pub async fn create_queue(&self, change: &QueueChange) -> Result<QueueAnswer, JobRequestError> {
        self.permissions.check_unbound()?;
        let name = change.name.as_deref().ok_or_else(|| FieldError::new("name", "is missing"))?;
        let name = queue_name(name)?;
        let settings = self.changed(QueueSettings::default(), change)?;
        self.put_queue(&name, settings, false).await
    }

    /// Updates a queue's settings.
    ///
    /// # Errors
    /// Fails if the settings are invalid or the queue does not exist.
    pub async fn change_queue(&self, name: &str, change: &QueueChange) -> Result<QueueAnswer, JobRequestError> {
        self.permissions.check_unbound()?;
        if change.name.as_deref().is_some_and(|other| other != name) {
            return Err(FieldError::new("name", "cannot be changed").into());
        }
        let name = queue_name(name)?;
        let (queue, _) = self.find_queue(&name).await?;
        self.put_queue(&name, self.changed(queue.settings, change)?, true).await
    }

    fn changed(&self, settings: QueueSettings, change: &QueueChange) -> Result<QueueSettings, FieldError> {
        let catalog = self.node().catalog();
        // Accept a deleted provider that the queue already lists.
        let unknown = |id: &String| !catalog.providers().contains_key(id) && !settings.providers.contains(id);
        match change.providers.iter().flatten().position(unknown) {
            Some(place) => {
                Err(FieldError::new(format!("providers[{place}]"), "is not a known provider; see `tollgate providers`"))
            }
            None => queue_settings::changed(settings, change, |changed| {
                destination_of(self.node(), &changed.model, changed)
            }),
        }
    }

    async fn put_queue(
        &self,
        name: &QueueName,
        settings: QueueSettings,
        exists: bool,
    ) -> Result<QueueAnswer, JobRequestError> {
        let group = self.node().jobs().group_of(name)?;
        let change = Change::PutQueue { queue: name.clone(), settings: Box::new(settings), exists: Some(exists) };
        self.change(group, change).await?;
        let (queue, load) = self.find_queue(name).await?;
        Ok(queue_settings::queue(name, &queue, &load))
    }

    /// Returns a queue.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn queue(&self, name: &str) -> Result<QueueAnswer, JobRequestError> {
        self.permissions.check_unbound()?;
        let name = queue_name(name)?;
        let (queue, load) = self.find_queue(&name).await?;
        Ok(queue_settings::queue(&name, &queue, &load))
    }

    /// Lists all queues in name order.
    ///
    /// # Errors
    /// Fails if a job group is unavailable.
    pub async fn queues(&self) -> Result<Vec<QueueAnswer>, JobRequestError> {
        self.permissions.check_unbound()?;
        let mut queues = Vec::new();
        for group in 0..self.node().jobs().groups() as u8 {
            let mut after = None;
            while let Found::Queues(page) = self.node().jobs().query(group, Query::Queues(after.clone())).await? {
                let Some((last, ..)) = page.last() else { break };
                after = Some(last.clone());
                queues.extend(page);
            }
        }
        queues.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        Ok(queues.iter().map(|(name, queue, load)| queue_settings::queue(name, queue, load)).collect())
    }

    /// Resumes, pauses or drains a queue.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn set_phase(&self, name: &str, phase: QueuePhase) -> Result<QueueAnswer, JobRequestError> {
        self.permissions.check_unbound()?;
        let queue = queue_name(name)?;
        self.change(self.node().jobs().group_of(&queue)?, Change::SetPhase(queue, phase)).await?;
        self.queue(name).await
    }

    /// Cancels all batches of a queue and returns their number.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn clear_queue(&self, name: &str) -> Result<u32, JobRequestError> {
        self.permissions.check_unbound()?;
        let queue = queue_name(name)?;
        let group = self.node().jobs().group_of(&queue)?;
        let (mut cleared, mut after) = (0, None);
        while let Applied::Cleared(count, next) = self.change(group, Change::Clear(queue.clone(), after)).await? {
            cleared += count;
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(cleared)
    }

    /// Deletes a queue.
    ///
    /// # Errors
    /// Fails if the queue does not exist or has unfinished messages.
    pub async fn delete_queue(&self, name: &str) -> Result<(), JobRequestError> {
        self.permissions.check_unbound()?;
        let queue = queue_name(name)?;
        self.change(self.node().jobs().group_of(&queue)?, Change::DeleteQueue(queue)).await.map(drop)
    }

    /// Requeues failed messages and returns their number.
    ///
    /// # Errors
    /// Fails if the queue, batch or message does not exist.
    pub async fn redrive(&self, queue: &str, request: &RedriveRequest) -> Result<u32, JobRequestError> {
        self.permissions.check_unbound()?;
        request.validate()?;
        let name = queue_name(queue)?;
        self.find_queue(&name).await?;
        let selection = match request {
            RedriveRequest { class: Some(class), .. } => Selection::Class(class.clone()),
            RedriveRequest { batch: Some(batch), .. } => Selection::Batch(batch_id(batch)?),
            RedriveRequest { messages, .. } if !messages.is_empty() => {
                Selection::Messages(messages.iter().map(|id| message_id(id)).collect::<Result<_, _>>()?)
            }
            RedriveRequest { .. } => Selection::All,
        };
        self.redrive_all(name, selection).await
    }

    async fn redrive_all(&self, queue: QueueName, selection: Selection) -> Result<u32, JobRequestError> {
        let group = self.node().jobs().group_of(&queue)?;
        let (mut redriven, mut after) = (0, None);
        loop {
            let page = Redrive { queue: queue.clone(), selection: selection.clone(), after };
            let Applied::Redriven(count, next) = self.change(group, Change::Redrive(page)).await? else {
                return Ok(redriven);
            };
            redriven += count;
            after = next;
            if after.is_none() {
                return Ok(redriven);
            }
        }
    }

    /// Lists a queue's workers.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn workers(&self, queue: &str) -> Result<WorkerList, JobRequestError> {
        let wanted = self.queue(queue).await?.settings.workers.unwrap_or_default();
        let group = self.node().jobs().group_of(&queue_name(queue)?)?;
        let mut workers = self.workers_of(group).await?;
        workers.retain(|worker| worker.queue == queue);
        let (max_in_flight, max_slow_in_flight) = (self.max_in_flight, slow_queue_share(self.max_in_flight));
        Ok(WorkerList { wanted, max_in_flight, max_slow_in_flight, workers })
    }

    /// Returns a worker.
    ///
    /// # Errors
    /// Fails if the worker does not exist or has stopped.
    pub async fn worker(&self, id: &str) -> Result<WorkerAnswer, JobRequestError> {
        self.permissions.check_unbound()?;
        for group in 0..self.node().jobs().groups() as u8 {
            let found = self.workers_of(group).await?.into_iter().find(|worker| worker.id == id);
            if let Some(worker) = found {
                return Ok(worker);
            }
        }
        Err(JobRequestError::UnknownWorker)
    }

    /// Returns a worker's log.
    ///
    /// # Errors
    /// Fails if the worker does not exist or stopped more than an hour ago.
    pub async fn worker_log(&self, id: &str) -> Result<WorkerLog, JobRequestError> {
        self.permissions.check_unbound()?;
        let worker: WorkerId = id.parse().map_err(|_| JobRequestError::UnknownWorker)?;
        for group in 0..self.node().jobs().groups() as u8 {
            let Found::WorkerLog(lines) = self.node().jobs().query(group, Query::WorkerLog(worker)).await? else {
                continue;
            };
            if !lines.is_empty() {
                let line = |line: LogLine| WorkerLogLine { at: documents::time(line.unix_ms), text: line.text };
                return Ok(WorkerLog { lines: lines.into_iter().map(line).collect() });
            }
        }
        // A worker that just started has no log yet.
        self.worker(id).await.map(|_| WorkerLog { lines: Vec::new() })
    }

    /// Stops a worker after its calls finish, and reduces its queue's worker count by one.
    ///
    /// # Errors
    /// Fails if the worker does not exist or has stopped.
    pub async fn dismiss_worker(&self, id: &str) -> Result<(), JobRequestError> {
        let queue = queue_name(&self.worker(id).await?.queue)?;
        let worker: WorkerId = id.parse().map_err(|_| JobRequestError::UnknownWorker)?;
        let nodes = self.node().alive_nodes().len() as u32;
        self.change(self.node().jobs().group_of(&queue)?, Change::DismissWorker { worker, nodes }).await.map(drop)
    }

    /// Adds workers to a queue's cluster total. This replaces any per-node worker count.
    ///
    /// # Errors
    /// Fails if the queue does not exist.
    pub async fn add_workers(&self, queue: &str, count: u32) -> Result<(), JobRequestError> {
        self.permissions.check_unbound()?;
        let name = queue_name(queue)?;
        self.change(self.node().jobs().group_of(&name)?, Change::AddWorkers(name, count)).await.map(drop)
    }

    async fn workers_of(&self, group: u8) -> Result<Vec<WorkerAnswer>, JobRequestError> {
        let Found::Workers(workers) = self.node().jobs().query(group, Query::Workers).await? else {
            return Ok(Vec::new());
        };
        Ok(workers.iter().map(|(id, lease, messages)| documents::worker(*id, lease, *messages)).collect())
    }
}

fn queue_name(name: &str) -> Result<QueueName, JobRequestError> {
    QueueName::new(name).map_err(|error| FieldError::new("name", error.to_string()).into())
}
