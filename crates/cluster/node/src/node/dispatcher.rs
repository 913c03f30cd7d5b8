//! Dispatches requests and notices from peers to local components.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use ractor::ActorRef;
use serde::Serialize;
use tokio::sync::oneshot;
use tollgate_limiter::{BucketId, ShardId};
use tollgate_metadata::GroupNumber;
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::view::View;
use tollgate_peers::census::Census;
use tollgate_peers::environment::Clock;
use tollgate_peers::groups::{ShardGroup, find_shard, seen_time};
use tollgate_peers::peers::dedup_window::DedupWindow;
use tollgate_peers::peers::outbox::{Outbox, Outboxes};
use tollgate_peers::peers::received_invalidations::ReceivedInvalidations;
use tollgate_peers::peers::routes::Routes;
use tollgate_peers::peers::wire::{
    Invalidations, JobFailure, JobRequest, JobResponse, LeaseGrant, MoveFailure, Notice, PeerBatch, PeerPart, Pong,
    QuorumAge, REVISION, Request, ShardClaim, Status,
};
use tollgate_peers::quorum_watch::QuorumWatch;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::codec::{decode, encode};
use tollgate_raft::{HostedGroups, NodeId};
use tollgate_router::denial_cache::DenialCache;
use tollgate_router::node_slices::NodeSlices;
use tollgate_router::remote_caller::RemoteCaller;
use tollgate_router::unreturned::Unreturned;
use tollgate_shard::{Answer, ShardResponse};
use tollgate_transport::Handler;

use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::relay::RelayService;
use crate::alerts::samples::Samples;
use crate::backup::exports::Exports;
use crate::jobs::leader::JobLeaders;
use crate::metadata::msg::{MetaMsg, Proposal};
use crate::node::supervisor_msg::SupervisorMsg;

/// A higher-level service that exchanges messages with its counterpart on other nodes.
pub trait PeerService: Send + Sync + 'static {
    /// Handles a message. Called sequentially, once per message. Must not block.
    fn hear(&self, from: NodeId, message: &[u8]);
}

/// The registry of components that peers can call. It is populated during startup.
pub(crate) struct RpcDispatcher {
    /// Whether the node was a cluster member before this start.
    was_member: bool,
    clock: Arc<dyn Clock>,
    census: Arc<Census>,
    groups: Arc<HostedGroups>,
    /// The hosted groups of shards, whose clocks peers can query.
    shard_groups: Mutex<BTreeMap<GroupNumber, Arc<ShardGroup>>>,
    outboxes: Arc<Outboxes>,
    seen_batches: Mutex<BTreeMap<NodeId, DedupWindow>>,
    invalidations: Mutex<ReceivedInvalidations>,
    services: OnceLock<LocalServices>,
    meta: OnceLock<ActorRef<MetaMsg>>,
    supervisor: OnceLock<ActorRef<SupervisorMsg>>,
    /// Indexed by `PeerPart`.
    peer_services: [OnceLock<Arc<dyn PeerService>>; PeerPart::COUNT],
    seen_messages: Mutex<BTreeMap<NodeId, DedupWindow>>,
}

/// The services that become available once the node has joined its cluster.
pub(crate) struct LocalServices {
    pub(crate) me: NodeId,
    /// The response to [`Request::FixedSettings`].
    pub(crate) fixed_settings: [u32; 3],
    /// The response to [`Request::ClusterName`].
    pub(crate) cluster_name: tokio::sync::watch::Receiver<Option<String>>,
    /// One inbox per shard. Only those of locally led shards have an actor.
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) quorums: Arc<QuorumWatch>,
    pub(crate) denials: Arc<DenialCache>,
    pub(crate) slices: Arc<NodeSlices>,
    pub(crate) samples: Arc<Samples>,
    pub(crate) relay: RelayService,
    pub(crate) budget_holds: Arc<BudgetHolds>,
    pub(crate) unreturned: Arc<Unreturned>,
    pub(crate) jobs: Arc<JobLeaders>,
    pub(crate) exports: Arc<Exports>,
}

impl RpcDispatcher {
    /// `incarnation` uniquely identifies this run of the node. `was_member` is set if it was already a cluster member.
    pub(crate) fn new(incarnation: u64, was_member: bool, clock: Arc<dyn Clock>, census: Arc<Census>) -> Self {
        Self {
            was_member,
            clock,
            census,
            groups: Arc::default(),
            shard_groups: Mutex::default(),
            outboxes: Arc::new(Outboxes::new(incarnation)),
            seen_batches: Mutex::default(),
            invalidations: Mutex::default(),
            services: OnceLock::new(),
            meta: OnceLock::new(),
            supervisor: OnceLock::new(),
            peer_services: Default::default(),
            seen_messages: Mutex::default(),
        }
    }

    /// The replicas that other nodes may call.
    pub(crate) fn groups(&self) -> &Arc<HostedGroups> {
        &self.groups
    }

    /// Registers a group, so that peers can query the clocks of its shards.
    pub(crate) fn open_group(&self, number: GroupNumber, group: Arc<ShardGroup>) {
        let other = self.shard_groups.lock().insert(number, group);
        debug_assert!(other.is_none(), "group {number} is open twice");
    }

    /// Unregisters a group that has moved away.
    pub(crate) fn close_group(&self, number: GroupNumber) {
        self.shard_groups.lock().remove(&number);
    }

    /// Registers the local services. Call once, after joining the cluster.
    pub(crate) fn open_services(&self, services: LocalServices) {
        let is_first = self.services.set(services).is_ok();
        debug_assert!(is_first, "the services are open already");
    }

    /// Registers the metadata actor and the supervisor. Call once.
    pub(crate) fn open_actors(&self, meta: ActorRef<MetaMsg>, supervisor: ActorRef<SupervisorMsg>) {
        let is_first = self.meta.set(meta).is_ok() && self.supervisor.set(supervisor).is_ok();
        debug_assert!(is_first, "the actors are known already");
    }

    /// Registers the handler for a service's peer messages. Call once per service.
    pub(crate) fn open_service(&self, part: PeerPart, service: Arc<dyn PeerService>) {
        let is_first = self.peer_services[part as usize].set(service).is_ok();
        debug_assert!(is_first, "{part:?} has one service for its peers");
    }

    /// The queues to the other nodes.
    pub(crate) fn outboxes(&self) -> &Arc<Outboxes> {
        &self.outboxes
    }

    /// Handles a peer's request and returns the encoded response.
    fn request(&self, from: NodeId, request: Request) -> BoxFuture<'static, Vec<u8>> {
        match request {
            Request::Raft(call) if self.census.may_replicate_with(from) => self.groups.answer(from, call),
            // The peer has not checked in: respond as if no group were open yet.
            Request::Raft(call) => HostedGroups::default().answer(from, call),
            Request::CheckIn(check_in) => ready(&self.census.respond(from, &check_in)),
            Request::CheckInAt(check_in, revision) => {
                self.census.note_revision(from, revision);
                ready(&(self.census.respond(from, &check_in), REVISION))
            }
            Request::Ping => ready(&Pong { formed: self.was_member || self.services.get().is_some() }),
            Request::Revision => ready(&REVISION),
            Request::Revisions => ready(&self.census.revisions()),
            Request::OwedShards => ready(&self.census.owed_shards()),
            Request::BudgetHolds => {
                ready(&self.services.get().map(|services| services.budget_holds.report()).unwrap_or_default())
            }
            // A starting node must not claim to have no receivers, so its response fails to decode.
            Request::AlertOptions => self.services.get().map_or_else(|| ready(&()), |all| ready(&all.relay.options())),
            Request::Notify(delivery) => {
                self.services.get().map_or_else(|| ready(&None::<()>), |all| all.relay.notify(*delivery))
            }
            Request::IsVoter => ready(&self.groups.replica(0).map(|meta| meta.voters().contains(&from))),
            Request::IsMember => {
                ready(&self.services.get().map(|services| services.view.load().nodes.contains_key(&from)))
            }
            Request::Leader => call_actor(&self.meta, MetaMsg::Leader, || None::<(NodeId, String)>),
            Request::Lease { version } => self.lease(from, version),
            Request::Change(id, change) => self.change(Proposal { id, change, condition: None }),
            Request::ChangeIf(id, change, condition) => {
                self.change(Proposal { id, change: *change, condition: Some(condition) })
            }
            Request::ClusterName => {
                ready(&self.services.get().and_then(|services| services.cluster_name.borrow().clone()))
            }
            Request::FixedSettings => ready(&self.services.get().map(|services| services.fixed_settings)),

            // Any replica that has observed the shard's clock can respond.
            Request::ShardTime(shard) => {
                let hosted = find_shard(self.shard_groups.lock().values(), shard);
                ready(&hosted.map(|hosted| seen_time(&hosted.state, &*self.clock)))
            }
            Request::Import(import) => {
                call_actor(&self.supervisor, |reply| SupervisorMsg::Import(import, reply), || None)
            }
            Request::Move(group, replicas) => self.move_group(group, replicas),
            Request::Jobs(group, request) => self.jobs(group, *request),
            Request::Export(request) => self.serve(|services| Arc::clone(&services.exports).page(request)),
            Request::WatchBudget(key, id, step) => {
                self.serve(|services| Arc::clone(&services.budget_holds).watch(key, id, step))
            }
            Request::InvalidateDenial(bucket) => {
                self.services.get().inspect(|services| services.slices.revoke(bucket));
                self.invalidate_denial(bucket);
                ready(&())
            }
        }
    }

    /// Runs a request in a service. Responds with `None` while the node starts.
    fn serve<T: Serialize, F: Future<Output = Option<T>> + Send + 'static>(
        &self,
        serve: impl FnOnce(&LocalServices) -> F,
    ) -> BoxFuture<'static, Vec<u8>> {
        self.services
            .get()
            .map_or_else(|| ready(&None::<T>), |services| serve(services).map(|done| encode(&done)).boxed())
    }

    fn change(&self, proposal: Proposal) -> BoxFuture<'static, Vec<u8>> {
        call_actor(&self.meta, |reply| MetaMsg::Change(Box::new(proposal), reply), || Err(ChangeFailure::NotRunning))
    }

    fn jobs(&self, group: ShardId, request: JobRequest) -> BoxFuture<'static, Vec<u8>> {
        let Some(jobs) = self.services.get().map(|services| Arc::clone(&services.jobs)) else {
            return ready(&Err::<JobResponse, _>(JobFailure::NotLed));
        };
        async move { encode(&jobs.serve(group, request).await) }.boxed()
    }

    fn move_group(&self, group: GroupNumber, replicas: BTreeSet<NodeId>) -> BoxFuture<'static, Vec<u8>> {
        let not_running = || Err::<(), _>(MoveFailure::NotRunning);
        call_actor(&self.supervisor, |reply| SupervisorMsg::Move(group, replicas, reply), not_running)
    }

    fn lease(&self, from: NodeId, version: u64) -> BoxFuture<'static, Vec<u8>> {
        call_actor(&self.meta, |reply| MetaMsg::Lease(from, version, reply), || None::<LeaseGrant>)
    }

    /// Records an invalidation's sequence number. A gap clears all cached denials of the shard.
    fn invalidated(&self, from: NodeId, shard: ShardId, number: u64) {
        if self.invalidations.lock().is_gap_before(from, shard, number) {
            self.clear_denials_of(shard);
        }
    }

    /// Compares a leader's invalidation counts with those received, and clears the cached denials of shards with gaps.
    fn count_invalidations(&self, from: NodeId, invalidations: &[Invalidations]) {
        let gaps: Vec<ShardId> = {
            let mut received = self.invalidations.lock();
            let gaps = invalidations.iter().filter(|sent| received.is_behind(from, **sent));
            gaps.map(|sent| sent.shard).collect()
        };
        gaps.into_iter().for_each(|shard| self.clear_denials_of(shard));
    }

    fn clear_denials_of(&self, shard: ShardId) {
        if let Some(services) = self.services.get() {
            services.denials.clear_shard(shard, services.inboxes.len() as u32);
        }
    }

    fn invalidate_denial(&self, bucket: BucketId) {
        if let Some(services) = self.services.get() {
            services.denials.forget(bucket);
        }
    }

    /// Records a peer's status. Its quorums count only if this node can reach it, because requests would fail
    /// otherwise.
    fn status(&self, from: NodeId, status: Status, quorums: &[QuorumAge], claims: Option<Vec<ShardClaim>>) {
        let Some(services) = self.services.get() else { return };
        if status.reachable.contains(&services.me) {
            services.quorums.record_contact(from, !status.draining);
            services.quorums.leader_heard(quorums);
        }
        if quorums.iter().any(QuorumAge::leads_meta) {
            services.routes.set_meta_leader(from);
        }
        match claims {
            Some(claims) => services.routes.update_with_claims(from, status, claims),
            None => services.routes.heard(from, status),
        }
    }

    /// Refunds the units of a cancelled or timed-out request. If the peer has lost leadership, the units stay spent,
    /// but a permit is released to the new leader.
    fn refund(&self, outbox: &Outbox, undelivered: &Answer) {
        let (Some(services), Some(receipt), Some(undo)) =
            (self.services.get(), undelivered.receipt(), undelivered.undo())
        else {
            return;
        };
        if receipt.is_of_permit() {
            services.unreturned.add(receipt);
        }
        if undelivered.held.is_some() || !receipt.is_of_permit() {
            outbox.tell(receipt.bucket.key.shard(services.inboxes.len() as u32), undo);
        }
    }

    fn batch(&self, from: NodeId, batch: PeerBatch) {
        let PeerBatch { incarnation, sequence, asks, answers } = batch;
        if !self.seen_batches.lock().entry(from).or_default().is_new(incarnation, sequence) {
            return;
        }

        let (outbox, services) = (self.outboxes.to(from), self.services.get());
        if !answers.is_empty() {
            services.inspect(|services| services.quorums.record_response(from));
            outbox
                .answered(answers)
                .iter()
                .flat_map(ShardResponse::answers)
                .for_each(|undelivered| self.refund(&outbox, undelivered));
        }
        let inboxes = services.map(|services| &*services.inboxes).unwrap_or_default();
        RemoteCaller { node: from, incarnation, outbox }.serve(asks, inboxes);
    }
}

/// Adapts the dispatcher to the transport's handler interface.
pub(crate) struct RpcHandler(pub(crate) Arc<RpcDispatcher>);

impl Handler for RpcHandler {
    fn request(
        &self,
        from: tollgate_transport::NodeId,
        request: Bytes,
    ) -> impl Future<Output = Bytes> + Send + 'static {
        let response = match decode::<Request>(&request) {
            Ok(request) => self.0.request(from.0, request),
            Err(error) => {
                tracing::warn!(%from, %error, "failed to decode peer request");
                ready(&())
            }
        };
        response.map(Bytes::from)
    }

    fn notice(&self, from: tollgate_transport::NodeId, notice: Bytes) {
        match decode::<Notice>(&notice) {
            Ok(Notice::Batch(batch)) => self.0.batch(from.0, batch),
            Ok(Notice::Status { status, quorums, invalidations }) => {
                self.0.status(from.0, status, &quorums, None);
                self.0.count_invalidations(from.0, &invalidations);
            }
            Ok(Notice::SharedStatus { status, quorums, invalidations, claims }) => {
                self.0.status(from.0, status, &quorums, Some(claims));
                self.0.count_invalidations(from.0, &invalidations);
            }
            Ok(Notice::InvalidateDenial { shard, number, bucket }) => {
                self.0.invalidate_denial(bucket);
                self.0.invalidated(from.0, shard, number);
            }
            Ok(Notice::Service { part, incarnation, sequence, message }) => {
                let is_new = self.0.seen_messages.lock().entry(from.0).or_default().is_new(incarnation, sequence);
                if let Some(service) = self.0.peer_services[part as usize].get().filter(|_| is_new) {
                    service.hear(from.0, &message);
                }
            }
            Ok(Notice::Sample { age_ms, sample }) => {
                if let Some(services) = self.0.services.get() {
                    services.samples.add(from.0, *sample, age_ms);
                }
            }
            Ok(Notice::ExtendedSample { age_ms, mut sample, proxy_rejections }) => {
                sample.proxy_rejections = proxy_rejections;
                if let Some(services) = self.0.services.get() {
                    services.samples.add(from.0, *sample, age_ms);
                }
            }
            Err(error) => tracing::warn!(%from, %error, "failed to decode peer notice"),
        }
    }
}

/// Calls an actor, and responds with `otherwise` if it is not running.
fn call_actor<M: ractor::Message, T: Serialize + Send + 'static>(
    actor: &OnceLock<ActorRef<M>>,
    message: impl FnOnce(oneshot::Sender<T>) -> M,
    otherwise: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Vec<u8>> {
    let Some(actor) = actor.get() else { return ready(&otherwise()) };
    let (reply, response) = oneshot::channel();
    drop(actor.cast(message(reply)));
    async move { encode(&response.await.unwrap_or_else(|_| otherwise())) }.boxed()
}

fn ready(response: &impl Serialize) -> BoxFuture<'static, Vec<u8>> {
    std::future::ready(encode(response)).boxed()
}
