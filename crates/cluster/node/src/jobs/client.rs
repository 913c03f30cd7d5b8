//! Jobs as a node is asked for them: finds the leader of a queue's group, here or elsewhere.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{Applied, BatchId, Change, FileId, LeaseRequest, QueueName};
use tollgate_limiter::ShardId;
use tollgate_peers::peers::wire::{JobFailure, JobRequest, JobResponse, Request};

use crate::Node;

/// Deadline of a change or a question, elections included.
const DEADLINE: Duration = Duration::from_secs(5);

/// The pause before a group without a leader is asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// Time for the answer of a node that leads a group no more. One that has handed it over answers within that; one that has died never does.
const LAST_ANSWER: Duration = Duration::from_millis(250);

/// Why a change of jobs was not made, or a question not answered.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum JobError {
    /// The cluster has no groups of jobs.
    #[error("this cluster was created without the batch service: jobs.groups was 0")]
    Off,
    /// No leader answered in time.
    #[error(transparent)]
    Unavailable(#[from] JobFailure),
}

impl Node {
    /// Number of groups of jobs.
    pub fn job_groups(&self) -> u32 {
        self.identity().job_groups
    }

    /// True if this node leads a group of jobs.
    pub fn leads_jobs(&self, group: u8) -> bool {
        self.routes().leader(self.identity().shards + ShardId::from(group)) == Some(self.number())
    }

    /// The group of jobs that has a queue.
    ///
    /// # Errors
    /// A cluster without jobs.
    pub fn job_group_of(&self, queue: &QueueName) -> Result<u8, JobError> {
        let groups = u64::from(self.job_groups());
        let hash = blake3::hash(queue.as_str().as_bytes());
        let hash = u64::from_le_bytes(hash.as_bytes()[..8].try_into().expect("a hash has 32 bytes"));
        // There are fewer groups than numbers of them.
        hash.checked_rem(groups).map(|group| group as u8).ok_or(JobError::Off)
    }

    /// The time by the clock of this node, in Unix milliseconds.
    pub fn wall_ms(&self) -> i64 {
        self.environment().clock.wall_ms()
    }

    /// The id of a new batch of this queue.
    ///
    /// # Errors
    /// A cluster without jobs.
    pub fn new_batch_id(&self, queue: &QueueName) -> Result<BatchId, JobError> {
        let group = self.job_group_of(queue)?;
        let environment = self.environment();
        Ok(BatchId::new(environment.clock.wall_ms(), group, environment.entropy.bits()))
    }

    /// The id of a new file, in whichever group.
    ///
    /// # Errors
    /// A cluster without jobs.
    pub fn new_file_id(&self) -> Result<FileId, JobError> {
        let environment = self.environment();
        let random = environment.entropy.bits();
        let group = (random >> 72).checked_rem(u128::from(self.job_groups())).ok_or(JobError::Off)?;
        Ok(FileId::new(environment.clock.wall_ms(), group as u8, random))
    }

    /// Makes a change in a group of jobs; returns when it is committed. It may have been made twice, unless it adds workers.
    ///
    /// # Errors
    /// A group without a leader that answers in time. The change may have been made all the same.
    pub async fn change_jobs(&self, group: u8, change: Change) -> Result<Applied, JobError> {
        match self.ask_jobs(group, &JobRequest::Change(change), DEADLINE).await? {
            JobResponse::Applied(applied) => Ok(applied),
            JobResponse::Found(_) => Err(unexpected()),
        }
    }

    /// Asks a group of jobs.
    ///
    /// # Errors
    /// See [`Node::change_jobs`].
    pub async fn query_jobs(&self, group: u8, query: Query) -> Result<Found, JobError> {
        match self.ask_jobs(group, &JobRequest::Query(query), DEADLINE).await? {
            JobResponse::Found(found) => Ok(found),
            JobResponse::Applied(_) => Err(unexpected()),
        }
    }

    /// Asks for messages for a worker. With `most` 0 it only waits for a while until there are some.
    ///
    /// # Errors
    /// See [`Node::change_jobs`]. The worker may have messages then that it does not know of: it should end, and be replaced by another.
    pub async fn lease_jobs(&self, request: &LeaseRequest, wait: Duration) -> Result<Applied, JobError> {
        let group = self.job_group_of(&request.queue)?;
        let request = JobRequest::Lease(request.clone(), wait.as_millis() as u64);
        match self.ask_jobs(group, &request, wait + DEADLINE).await? {
            JobResponse::Applied(applied) => Ok(applied),
            JobResponse::Found(_) => Err(unexpected()),
        }
    }

    /// Asks the leader of a group, and whoever leads it next.
    fn ask_jobs<'a>(
        &'a self,
        group: u8,
        request: &'a JobRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<JobResponse, JobError>> {
        Box::pin(async move {
            let late = Instant::now() + within;
            loop {
                match self.ask_leader(group, request, within).await {
                    Err(JobError::Unavailable(failure))
                        if request.may_be_repeated(&failure) && Instant::now() < late =>
                    {
                        sleep(PAUSE).await;
                    }
                    answer => return answer,
                }
            }
        })
    }

    async fn ask_leader(&self, group: u8, request: &JobRequest, within: Duration) -> Result<JobResponse, JobError> {
        let identity = self.identity();
        if u32::from(group) >= identity.job_groups {
            return Err(JobError::Off);
        }
        let number: ShardId = identity.shards + ShardId::from(group);
        let leader = self.routes().leader(number).ok_or(JobFailure::NotLed)?;
        if leader == self.number() {
            // On a full disk nothing is committed until there is room.
            let answer = timeout(within, self.job_leaders().answer(number, request.clone())).await;
            let late = |_| JobFailure::Unknown("it was not committed in time".to_owned());
            return Ok(answer.map_err(late)??);
        }
        let request = Request::Jobs(number, Box::new(request.clone()));
        let is_deposed = async {
            let mut changes = self.routes().changes();
            drop(changes.wait_for(|_| self.routes().leader(number) != Some(leader)).await);
            sleep(LAST_ANSWER).await;
        };
        tokio::select! {
            biased;
            answer = self.peers().call::<Result<JobResponse, JobFailure>>(leader, &request, within) => {
                Ok(answer.map_err(|error| JobFailure::Unknown(error.to_string()))??)
            }
            () = is_deposed => Err(JobFailure::Unknown(format!("node {leader} leads the group no more")).into()),
        }
    }
}

fn unexpected() -> JobError {
    JobFailure::Unknown("the leader answered something else".to_owned()).into()
}
