//! Routes batch job requests to the local or remote leader of a queue's job group.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{Applied, BatchId, Change, Closed, FileId, LeaseRequest, QueueName};
use tollgate_limiter::ShardId;
use tollgate_peers::messaging::wire::{JobFailure, JobRequest, JobResponse, Request};

use crate::Node;

/// Timeout of a change or query, including elections.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a retry when the group has no leader.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Grace period for a former leader's response. It suffices after a handover; a crashed leader never responds.
const FORMER_LEADER_GRACE: Duration = Duration::from_millis(250);

/// An error from a job change or query.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum JobError {
    /// The cluster has no job groups.
    #[error("this cluster was created without the batch service: jobs.groups was 0")]
    Off,
    /// No leader responded in time.
    #[error(transparent)]
    Unavailable(#[from] JobFailure),
}

/// Changes and queries the job groups.
#[derive(Clone, Copy)]
pub struct Jobs<'a> {
    pub(super) node: &'a Node,
}

impl Node {
    /// Returns the handle that changes and queries the job groups.
    pub fn jobs(&self) -> Jobs<'_> {
        Jobs { node: self }
    }

    /// Returns this node's wall clock time, in Unix milliseconds.
    pub fn wall_ms(&self) -> i64 {
        self.environment().clock.wall_ms()
    }
}

impl Jobs<'_> {
    /// Returns the number of job groups.
    pub fn groups(self) -> u32 {
        self.node.identity().job_groups
    }

    /// Returns whether this node leads the job group.
    pub fn leads(self, group: u8) -> bool {
        self.node.routes().leader(self.node.identity().shards + ShardId::from(group)) == Some(self.node.number())
    }

    /// Returns the queue and cause of each batch that has ended since the last call, in the groups that this node
    /// leads. A leader change drops the batches that were not taken yet.
    pub fn take_ended_batches(self) -> Vec<(QueueName, Option<Closed>)> {
        self.node.job_leaders().take_ended()
    }

    /// Returns the job group that stores `queue`.
    ///
    /// # Errors
    /// Fails if the cluster has no job groups.
    pub fn group_of(self, queue: &QueueName) -> Result<u8, JobError> {
        let groups = u64::from(self.node.jobs().groups());
        let hash = blake3::hash(queue.as_str().as_bytes());
        let hash = u64::from_le_bytes(hash.as_bytes()[..8].try_into().expect("a hash has 32 bytes"));
        // The maximum number of groups fits in a `u8`.
        hash.checked_rem(groups).map(|group| group as u8).ok_or(JobError::Off)
    }

    /// Generates an ID for a new batch in `queue`.
    ///
    /// # Errors
    /// Fails if the cluster has no job groups.
    pub fn new_batch_id(self, queue: &QueueName) -> Result<BatchId, JobError> {
        let group = self.node.jobs().group_of(queue)?;
        let environment = self.node.environment();
        Ok(BatchId::new(environment.clock.wall_ms(), group, environment.entropy.bits()))
    }

    /// Generates an ID for a new file in a random job group.
    ///
    /// # Errors
    /// Fails if the cluster has no job groups.
    pub fn new_file_id(self) -> Result<FileId, JobError> {
        let environment = self.node.environment();
        let random = environment.entropy.bits();
        let group = (random >> 72).checked_rem(u128::from(self.node.jobs().groups())).ok_or(JobError::Off)?;
        Ok(FileId::new(environment.clock.wall_ms(), group as u8, random))
    }

    /// Commits a change to a job group. Retries may apply it twice, unless it adds workers.
    ///
    /// # Errors
    /// Fails if no leader responds in time. The change may still have been applied.
    pub async fn change(self, group: u8, change: Change) -> Result<Applied, JobError> {
        let change = if self.node.is_finalized() { change.itemized() } else { change.extended() };
        match self.node.jobs().call_job_group(group, &JobRequest::Change(change), REQUEST_TIMEOUT).await? {
            JobResponse::Applied(applied) => Ok(applied),
            JobResponse::Found(_) => Err(unexpected()),
        }
    }

    /// Reads a result that fits in one frame between nodes.
    pub(super) async fn query_page(self, group: u8, query: Query) -> Result<Found, JobError> {
        match self.node.jobs().call_job_group(group, &JobRequest::Query(query), REQUEST_TIMEOUT).await? {
            JobResponse::Found(found) => Ok(found.0),
            JobResponse::Applied(_) => Err(unexpected()),
        }
    }

    /// Leases messages to a worker. If `most` is 0, only waits up to `wait` for a message to become ready.
    ///
    /// # Errors
    /// See [`Jobs::change`]. After an error the worker may hold leases unknowingly, so replace it.
    pub async fn lease(self, request: &LeaseRequest, wait: Duration) -> Result<Applied, JobError> {
        let group = self.node.jobs().group_of(&request.queue)?;
        let request = JobRequest::Lease(request.clone(), wait.as_millis() as u64);
        match self.node.jobs().call_job_group(group, &request, wait + REQUEST_TIMEOUT).await? {
            JobResponse::Applied(applied) => Ok(applied),
            JobResponse::Found(_) => Err(unexpected()),
        }
    }

    /// Sends a request to the group's leader, retrying across leader changes.
    fn call_job_group<'a>(
        self,
        group: u8,
        request: &'a JobRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<JobResponse, JobError>>
    where
        Self: 'a,
    {
        Box::pin(async move {
            let deadline = Instant::now() + within;
            loop {
                match self.node.jobs().call_job_leader(group, request, within).await {
                    Err(JobError::Unavailable(failure))
                        if request.may_be_repeated(&failure) && Instant::now() < deadline =>
                    {
                        sleep(RETRY_DELAY).await;
                    }
                    response => return response,
                }
            }
        })
    }

    async fn call_job_leader(self, group: u8, request: &JobRequest, within: Duration) -> Result<JobResponse, JobError> {
        let identity = self.node.identity();
        if u32::from(group) >= identity.job_groups {
            return Err(JobError::Off);
        }
        let number: ShardId = identity.shards + ShardId::from(group);
        let leader = self.node.routes().leader(number).filter(|leader| !self.node.peers().is_lost(*leader));
        let leader = leader.ok_or(JobFailure::NotLed)?;
        if leader == self.node.number() {
            // On a full disk, commits block until space is freed.
            let response = timeout(within, self.node.job_leaders().serve(number, request.clone())).await;
            let timed_out = |_| JobFailure::Unknown("commit timed out".to_owned());
            return Ok(response.map_err(timed_out)??);
        }
        let request = Request::Jobs(number, Box::new(request.clone()));
        let is_deposed = async {
            let mut changes = self.node.routes().changes();
            drop(changes.wait_for(|_| self.node.routes().leader(number) != Some(leader)).await);
            if !self.node.peers().is_lost(leader) {
                sleep(self.node.extend_timeout(FORMER_LEADER_GRACE, 3)).await;
            }
        };
        tokio::select! {
            biased;
            response = self.node.peers().call::<Result<JobResponse, JobFailure>>(leader, &request, within) => {
                Ok(response.map_err(|error| JobFailure::Unknown(error.to_string()))??)
            }
            () = is_deposed => Err(JobFailure::Unknown(format!("node {leader} lost leadership of the group")).into()),
        }
    }
}

pub(super) fn unexpected() -> JobError {
    JobFailure::Unknown("unexpected response from the leader".to_owned()).into()
}
