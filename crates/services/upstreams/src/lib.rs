//! Adaptive batching. A *lane* holds the call size, queue and circuit breaker for one upstream.
//!
//! A caller requests units for many items, sends the granted items in calls of the advised size, and reports each
//! outcome. The reports drive the call size (`tollgate_adaptive`), the lane's circuit breaker and the cluster's mode.
//! A failure that the call's size explains affects only the size (`tollgate_adaptive::Triage`).
//!
//! The leader of a lane's shard holds the lane's state, and other nodes forward requests to it. If it fails, that state
//! is lost, except for breakers and modes, which the metadata group stores (`tollgate_metadata::guard`).

#![warn(missing_docs)]

mod actor;
mod breaker_eviction;
mod breakers;
mod decider;
mod goodput;
mod idle_callers;
mod items;
mod lane;
mod lane_map;
mod lane_queues;
mod modes;
mod owner_permits;
mod peers;
mod penalties;
mod request;
mod request_guard;
mod table;
mod tenant;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_adaptive::{BreakerState, CallKind, Mode, ModeRules};
use tollgate_node::{ChangeError, Clock, Entropy, GuardEntry, ModeChoice, Node, NodeId, PeerPart, PeerService, decode};

use crate::actor::BatchActor;
use crate::decider::Decider;
use crate::lane::{BatchId, REPORT_WITHIN};
use crate::modes::Modes;
use crate::owner_permits::OwnerPermits;
use crate::peers::{Message, PeerCalls, PeerRequest, Reply};
use crate::table::{LaneTable, home_of};

pub use decider::admits;
pub use items::ItemObserver;
pub use lane::LaneOptions;
pub use request::{
    BatchCounts, BatchError, BatchGrant, BatchRequest, CallReport, Hold, ItemCosts, LaneName, LaneStatus, ReportAdvice,
    ReportError,
};
pub use request_guard::{Blocked, RequestGuard};
pub use tenant::{Tenant, owner_of};
pub use tollgate_node::PROVIDER_PREFIX;

/// The prefix of a batch ID.
const ID_PREFIX: &str = "ab_";

/// Timeout of a forwarded request, in addition to the request's maximum wait.
const DEADLINE: Duration = Duration::from_secs(5);

/// Maximum attempts to find a lane's leader, and the delay between them.
const ATTEMPTS: u32 = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// The leaders to which one request is sent, if each is lost before it responds.
const MAX_LEADERS: usize = 2;

/// Maximum forwarded requests in flight per owner: a quarter of the peer call table. Further requests are rejected.
const MAX_FORWARDED: usize = 16_384;

/// A node's handle to the cluster's lanes.
pub struct Lanes {
    node: Arc<Node>,
    calls: Arc<PeerCalls>,
    table: Arc<LaneTable>,
    modes: Arc<Modes>,
    decider: Arc<Decider>,
    forwarded: OwnerPermits,
    guard: RequestGuard,
}

impl Lanes {
    /// Starts serving this node's lanes and forwarding requests for others. Call once per node.
    pub fn start(
        node: Arc<Node>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: LaneOptions,
        rules: ModeRules,
    ) -> Arc<Self> {
        let calls = Arc::new(PeerCalls::new(PeerPart::Lanes, entropy.bits() as u64));
        let table = Arc::new(LaneTable::new(Arc::clone(&node), (clock, entropy), options));
        let modes = Arc::new(Modes::new(Arc::clone(&table), Arc::clone(&calls), rules));
        let decider = Arc::new(Decider::new(Arc::clone(&table), Arc::clone(&modes)));
        BatchActor::spawn(&decider, Arc::clone(&modes));
        let guard = RequestGuard::new(Arc::clone(&table), decider.penalties.clone());
        let lanes =
            Arc::new(Self { node, guard, calls, table, modes, decider, forwarded: OwnerPermits::new(MAX_FORWARDED) });

        // The node owns the peer handler, so a strong reference would form a cycle.
        lanes.node.serve_peers(PeerPart::Lanes, Arc::new(PeerLanes(Arc::downgrade(&lanes))));
        lanes
    }

    /// The breakers and penalties as they apply to single requests.
    pub fn guard(&self) -> &RequestGuard {
        &self.guard
    }

    /// Grants units for as many items as fit.
    ///
    /// # Errors
    /// Fails if the queue is full or the lane's leader is unavailable.
    pub fn acquire(&self, mut request: BatchRequest) -> BoxFuture<'_, Result<BatchGrant, BatchError>> {
        Box::pin(async move {
            let until = Instant::now() + request.max_wait;
            for _ in 0..MAX_LEADERS {
                let home = self.await_home(&request.lane).await.ok_or(BatchError::Unavailable)?;
                if home == self.node.number() {
                    return self.decider.acquire(&request, None).await;
                }
                if self.node.is_region_pending() {
                    break;
                }

                let Ok(_permit) = self.forwarded.of(&request.tenant_lane()).try_acquire_owned() else {
                    return Err(BatchError::QueueFull { queued: MAX_FORWARDED as u64, retry_after: DEADLINE });
                };
                let is_asked = || home_of(&self.node, &request.lane) == Some(home);
                let region = self.node.router().region().map_or("", |region| region.name());
                let question = PeerRequest::Acquire(request.clone(), region.to_owned());
                match self
                    .calls
                    .call(&self.node, home, question, request.max_wait.saturating_add(DEADLINE), is_asked)
                    .await
                {
                    Some(Reply::Acquire(answer)) => {
                        return answer
                            .map(|grant| BatchGrant { is_degraded: request.lacks_quorum(&self.node), ..grant });
                    }
                    // The lost leader may have charged the items too, but its grant reaches nobody.
                    None if !is_asked() => request.max_wait = until.saturating_duration_since(Instant::now()),
                    _ => break,
                }
            }
            Err(BatchError::Unavailable)
        })
    }

    /// Returns the lane of a batch, or `None` if this cluster did not grant it.
    pub fn lane_of(&self, id: &str) -> Option<LaneName> {
        self.verify(id).map(|id| id.lane)
    }

    fn verify(&self, id: &str) -> Option<BatchId> {
        self.node.verify(id.strip_prefix(ID_PREFIX)?)
    }

    /// Records a call's outcome and returns the advised size of the next. Waits for the commit of any resulting breaker
    /// or mode change.
    ///
    /// # Errors
    /// Fails if the batch is unknown, expired or already reported, the report has too many items, or the lane's leader
    /// is unavailable.
    pub fn report<'a>(&'a self, id: &'a str, report: CallReport) -> BoxFuture<'a, Result<ReportAdvice, ReportError>> {
        Box::pin(async move {
            let id = self.verify(id).ok_or(ReportError::Unknown)?;
            if self.table.wall_ms().saturating_sub(id.granted_ms) >= REPORT_WITHIN.as_millis() as i64 {
                return Err(ReportError::Expired);
            }

            for _ in 0..MAX_LEADERS {
                let home = self.await_home(&id.lane).await.ok_or(ReportError::Unavailable)?;
                if home == self.node.number() {
                    return self.decider.report(id, report).await;
                }

                // A lane's state is lost with its leader, so the next one does not count the report twice.
                let is_asked = || home_of(&self.node, &id.lane) == Some(home);
                match self
                    .calls
                    .call(&self.node, home, PeerRequest::Report(id.clone(), report.clone()), DEADLINE, is_asked)
                    .await
                {
                    Some(Reply::Report(advice)) => return advice,
                    None if !is_asked() => {}
                    _ => break,
                }
            }
            Err(ReportError::Unavailable)
        })
    }

    /// Reports the outcomes of single requests to a lane's breaker. Waits for the commit of any resulting change.
    ///
    /// # Errors
    /// Fails if the lane's leader is unavailable.
    pub async fn record_outcomes(&self, lane: LaneName, failed: Vec<bool>) -> Result<(), ReportError> {
        let home = self.await_home(&lane).await.ok_or(ReportError::Unavailable)?;
        if home == self.node.number() {
            self.decider.record_outcomes(lane, failed).await;
            return Ok(());
        }

        let _permit = self.forwarded.of(&lane).try_acquire_owned().map_err(|_| ReportError::Unavailable)?;
        let is_asked = || home_of(&self.node, &lane) == Some(home);
        let reply =
            self.calls.call(&self.node, home, PeerRequest::Outcomes(lane.clone(), failed), DEADLINE, is_asked).await;
        reply.map(drop).ok_or(ReportError::Unavailable)
    }

    /// Returns the node that serves a lane, waiting for an election if necessary.
    async fn await_home(&self, lane: &LaneName) -> Option<NodeId> {
        for _ in 0..ATTEMPTS {
            if let Some(home) = home_of(&self.node, lane) {
                return Some(home);
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }

    /// Checks a lane's circuit breaker for a call whose units are granted elsewhere, such as an LLM call.
    ///
    /// # Errors
    /// Returns the retry delay if the breaker is open.
    pub fn permit_call<'a>(&'a self, lane: &'a LaneName) -> BoxFuture<'a, Result<CallKind, Duration>> {
        Box::pin(async move {
            // A closed breaker is not stored, so most calls need no request to another node.
            let Some(written) = self.node.guards().breaker(&lane.to_string()) else { return Ok(CallKind::Usual) };
            let home = home_of(&self.node, lane);
            if home == Some(self.node.number()) {
                return self.decider.permit(lane).await;
            }

            let left_ms = written.until_ms.saturating_sub(self.table.wall_ms()).max(1).unsigned_abs();
            let left = Err(Duration::from_millis(left_ms));
            let Some(home) = home else { return left };
            match self.calls.call(&self.node, home, PeerRequest::Permit(lane.clone()), DEADLINE, || true).await {
                Some(Reply::Permit(permitted)) => permitted,
                _ => left,
            }
        })
    }

    /// Reports a permitted call's outcome to the lane's breaker and the cluster's mode. Pass `None` for a cancelled
    /// call.
    pub fn observe_call<'a>(
        &'a self,
        lane: &'a LaneName,
        kind: CallKind,
        report: Option<CallReport>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match home_of(&self.node, lane) {
                Some(home) if home == self.node.number() => self.decider.observe(lane, kind, report.as_ref()).await,
                Some(home) => {
                    let question = PeerRequest::Observe(lane.clone(), kind, report);
                    drop(self.calls.call(&self.node, home, question, DEADLINE, || true).await);
                }
                // A lane without a leader has lost its state, so drop the report.
                None => {}
            }
        })
    }

    /// The length and capacity of this node's fullest queue.
    pub fn fullest_queue(&self) -> (u64, u64) {
        self.table.fullest_queue()
    }

    /// Returns the worst state and the total trip count of this node's circuit breakers.
    pub fn breakers(&self) -> (BreakerState, u64) {
        self.table.breakers()
    }

    /// Sets the scale factor for adaptive limits that this node's load allows, in thousandths.
    pub fn observe_load(&self, part: u64) {
        self.modes.observe_load(part);
    }

    /// Overrides the cluster's mode for `lasts`. A zero duration clears the override.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn choose_mode(&self, mode: Mode, lasts: Duration, by: String) -> Result<(), ChangeError> {
        let at_ms = self.table.wall_ms();
        let lasts_ms = i64::try_from(lasts.as_millis()).unwrap_or(i64::MAX);
        let choice = ModeChoice { until_ms: at_ms.saturating_add(lasts_ms), by };
        self.node.guards().change(GuardEntry::Chosen { mode, choice, at_ms }).await?;
        if lasts.is_zero() {
            self.modes.tell_calls().await;
        }
        Ok(())
    }

    /// Returns the state of each lane that this node leads.
    pub fn statuses(&self) -> Vec<(LaneName, LaneStatus)> {
        let status = |lane: LaneName| self.decider.status(&lane).map(|status| (lane, status));
        self.table.names().into_iter().filter_map(status).collect()
    }

    /// Creates this node's lanes whose breakers are committed as open. After a failover, they are otherwise absent until
    /// their next request.
    pub fn restore_open_breakers(&self) {
        for (prefix, endpoint) in self.node.guards().state().breakers().keys().filter_map(|name| name.split_once(':')) {
            let lane = LaneName { prefix: prefix.to_owned(), endpoint: endpoint.to_owned() };
            if home_of(&self.node, &lane) == Some(self.node.number()) {
                self.table.with(&lane, |_, _| ());
            }
        }
    }

    /// Returns the recent successful items per second of a lane, or 0 if this node does not hold it.
    pub fn goodput(&self, lane: &LaneName) -> f64 {
        if self.table.has(lane) { self.table.with(lane, |lane, now| lane.goodput.per_second(now)) } else { 0.0 }
    }

    /// The settings of this node's lanes.
    pub fn options(&self) -> &LaneOptions {
        &self.table.options
    }

    /// Sets the observer of the batch items that this node decides. Only the first call has an effect.
    pub fn observe_items(&self, observer: ItemObserver) {
        self.decider.observer.get_or_init(|| observer);
    }

    /// Freezes or unfreezes the advised call sizes.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn freeze_sizes(&self, are_frozen: bool, by: String) -> Result<(), ChangeError> {
        self.node.guards().change(GuardEntry::Sizes { are_frozen, by, at_ms: self.table.wall_ms() }).await
    }

    /// The state of a lane, or `None` if it is unused or its leader is unavailable.
    pub fn status(&self, lane: LaneName) -> BoxFuture<'_, Option<LaneStatus>> {
        Box::pin(async move {
            let home = home_of(&self.node, &lane)?;
            if home == self.node.number() {
                return self.decider.status(&lane);
            }
            match self.calls.call(&self.node, home, PeerRequest::Status(lane), DEADLINE, || true).await {
                Some(Reply::Status(status)) => status,
                _ => None,
            }
        })
    }
}

/// Handles lane messages from peers.
struct PeerLanes(Weak<Lanes>);

impl PeerService for PeerLanes {
    fn receive(&self, from: NodeId, message: &[u8]) {
        let Some(lanes) = self.0.upgrade() else { return };
        let (number, question) = match decode(message) {
            Ok(Message::Request(number, question)) => (number, question),
            Ok(Message::Response(number, reply)) => return lanes.calls.deliver(from, number, *reply),
            Ok(Message::Cancel(number)) => return lanes.calls.cancel(from, number),
            Err(error) => return tracing::warn!(from, %error, "failed to decode adaptive batching peer message"),
        };

        let (decider, modes) = (Arc::clone(&lanes.decider), Arc::clone(&lanes.modes));
        lanes.calls.serve(&lanes.node, (from, number), async move {
            match *question {
                PeerRequest::Acquire(request, region) => Reply::Acquire(decider.acquire_from(&request, &region).await),
                PeerRequest::Report(id, report) => Reply::Report(decider.report(id, report).await),
                PeerRequest::Outcomes(lane, failed) => {
                    decider.record_outcomes(lane, failed).await;
                    Reply::Observed
                }
                PeerRequest::Denials(denials) => {
                    decider.penalties.iter().for_each(|penalties| penalties.merge(&denials));
                    Reply::Observed
                }
                PeerRequest::Status(lane) => Reply::Status(decider.status(&lane)),
                PeerRequest::Permit(lane) => Reply::Permit(decider.permit(&lane).await),
                PeerRequest::Observe(lane, kind, report) => {
                    decider.observe(&lane, kind, report.as_ref()).await;
                    Reply::Observed
                }
                PeerRequest::Calls(calls, part) => {
                    modes.hear_calls(from, &calls, part).await;
                    Reply::Calls
                }
            }
        });
    }
}
