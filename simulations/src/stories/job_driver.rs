//! Acts as the client and the only worker of a job queue, so that a story controls every lease and report.

use std::collections::BTreeMap;

use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{
    Applied, BatchId, BatchOptions, CallResult, Change, Completion, LeaseRequest, LeasedMessage, NewBatch, NewMessage,
    Progress, QueueName, QueueSettings, Report, WorkerId, Workers,
};

use super::stage::Stage;
use crate::oracles::Violation;
use crate::random::Random;

/// It belongs to no node, because a restarted node ends its earlier workers.
const WORKER: WorkerId = WorkerId { node: 99, random: 1 };

/// Number of polls after which a wait fails.
const MAX_POLLS: u32 = 400;

/// Sends each request to random nodes until one responds.
pub(super) struct JobDriver<'a> {
    stage: &'a mut Stage,
    pub(super) random: &'a mut Random,
    queue: QueueName,
    last_id: u64,
}

impl<'a> JobDriver<'a> {
    /// Creates the queue.
    pub(super) fn start(stage: &'a mut Stage, random: &'a mut Random) -> Result<Self, Violation> {
        let mut driver = Self::resume(stage, random)?;
        let settings = Box::new(QueueSettings { workers: Workers::InCluster(0), ..QueueSettings::default() });
        driver.change(&Change::PutQueue { queue: driver.queue.clone(), settings, exists: None })?;
        Ok(driver)
    }

    /// Continues with the queue that an earlier driver has created.
    pub(super) fn resume(stage: &'a mut Stage, random: &'a mut Random) -> Result<Self, Violation> {
        let (queue, last_id) = (QueueName::new("story").expect("a valid name"), stage.world.now);
        let mut driver = Self { stage, random, queue, last_id };
        driver.await_nodes().map(|()| driver)
    }

    /// Cuts the power of the leader or of all nodes, and checks every replica afterwards.
    pub(super) fn lose_power(&mut self) -> Result<(), Violation> {
        let is_total = self.random.happens(300_000);
        for id in 1..=3 {
            if is_total || self.stage.node(id).is_some_and(|node| node.jobs().leads(0)) {
                self.stage.reboot(id);
            }
        }
        self.await_nodes()?;
        self.change(&Change::Tick)?;
        let audited = (1..=3).filter_map(|id| self.stage.node(id)).try_for_each(|node| node.audit_jobs());
        audited.map_err(|error| Violation { promise: "jobs do not contradict themselves", how: error.to_string() })
    }

    fn await_nodes(&mut self) -> Result<(), Violation> {
        self.stage
            .until("all nodes are ready", |stage| (1..=3).all(|id| stage.node(id).is_some_and(|node| node.is_ready())))
    }

    pub(super) fn change(&mut self, change: &Change) -> Result<Applied, Violation> {
        self.poll("the change commits", |driver| {
            let (id, change) = (driver.random.within(1..=3), change.clone());
            Ok(driver.stage.call(id, async move |node| node.jobs().change(0, change).await.ok()).flatten())
        })
    }

    pub(super) fn query(&mut self, query: &Query) -> Result<Found, Violation> {
        self.poll("the query returns", |driver| {
            let (id, query) = (driver.random.within(1..=3), query.clone());
            Ok(driver.stage.call(id, async move |node| node.jobs().query(0, query).await.ok()).flatten())
        })
    }

    /// Repeats `attempt` until it returns a value.
    pub(super) fn poll<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<Option<T>, Violation>,
    ) -> Result<T, Violation> {
        for _ in 0..MAX_POLLS {
            if let Some(value) = attempt(self)? {
                return Ok(value);
            }
            self.stage.pass(50);
        }
        Err(Violation { promise: "the cluster makes progress", how: format!("timed out waiting until {what}") })
    }

    /// Submits a batch with default settings, as changed by `adjust`.
    pub(super) fn submit(
        &mut self,
        messages: Vec<NewMessage>,
        adjust: impl FnOnce(&mut NewBatch),
    ) -> Result<BatchId, Violation> {
        self.last_id += 1;
        let id = BatchId::new(self.last_id as i64, 0, 0);
        let mut batch = Box::new(NewBatch {
            id,
            queue: self.queue.clone(),
            tenant: String::new(),
            labels: BTreeMap::new(),
            priority: 3,
            delay_ms: 0,
            expires_in_ms: None,
            webhook: None,
            metadata: String::new(),
            protocol: String::new(),
            options: BatchOptions::default(),
        });
        adjust(&mut batch);
        self.change(&Change::Submit { batch, messages, completion: Some(Completion::default()) }).map(|_| id)
    }

    /// Leases between one and `most` messages.
    pub(super) fn lease(&mut self, most: u32) -> Result<Vec<LeasedMessage>, Violation> {
        self.poll("a message is ready", |driver| Ok(Some(driver.try_lease(most)?).filter(|leased| !leased.is_empty())))
    }

    /// Leases up to `most` messages that are ready now.
    pub(super) fn try_lease(&mut self, most: u32) -> Result<Vec<LeasedMessage>, Violation> {
        self.last_id += 1;
        let request = LeaseRequest { queue: self.queue.clone(), worker: WORKER, most, number: self.last_id };
        Ok(if let Applied::Leased(leased) = self.change(&Change::Lease(request))? { leased } else { Vec::new() })
    }

    pub(super) fn pass(&mut self, span_ms: u64) {
        self.stage.pass(span_ms);
    }

    pub(super) fn report(&mut self, leased: LeasedMessage, result: CallResult) -> Result<(), Violation> {
        self.change(&Change::Report(vec![Report { message: leased.id, lease: leased.lease, result }])).map(drop)
    }

    pub(super) fn progress(&mut self, batch: BatchId) -> Result<Progress, Violation> {
        match self.query(&Query::Batch(batch))? {
            Found::Batches(mut found) if !found.is_empty() => Ok(found.remove(0).1),
            _ => Err(Violation { promise: "an acknowledged batch is kept", how: format!("{batch} is missing") }),
        }
    }

    pub(super) fn has_trouble(&mut self) -> Result<bool, Violation> {
        let found = self.query(&Query::Queue(self.queue.clone()))?;
        Ok(matches!(found, Found::Queues(queues) if queues.iter().any(|(_, queue, _)| queue.trouble.is_some())))
    }
}
